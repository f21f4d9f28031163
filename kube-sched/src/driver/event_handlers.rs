//! Event handlers that update the snapshot for storage and DRA objects, namespaces, PDBs, Services and workloads.
//!
//! Each handler takes an object's key and its current state (`None` if deleted), and returns the cluster
//! event for the queue. PDBs and the selectors of Services and workloads only affect ranking and never make a
//! pod unschedulable, so they produce no event.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Deserialize;

use crate::framework::ClusterEvent;
use crate::internal::{
    HasMetadata, ResourceClaimChange, SelectingKind, Workload, allocation, apply_claim, extended_claim_owner,
    gangs_mut, upsert_selecting,
};
use crate::snapshot::Snapshot;

/// A Namespace, reduced to its metadata.
#[derive(Debug, Deserialize)]
pub(super) struct Namespace {
    metadata: ObjectMeta,
}

impl HasMetadata for Namespace {
    fn object_meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// A Service or workload, reduced to its metadata and selector. The pod template can be large and is not decoded.
#[derive(Debug, Deserialize)]
pub(super) struct ObjectWithSelector<S> {
    #[serde(default)]
    metadata: ObjectMeta,
    spec: Option<SelectorSpec<S>>,
}

#[derive(Debug, Deserialize)]
struct SelectorSpec<S> {
    selector: Option<S>,
}

/// The equality-based selector of a Service or ReplicationController.
type MatchLabels = BTreeMap<String, String>;

impl<S> HasMetadata for ObjectWithSelector<S> {
    fn object_meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl<S> ObjectWithSelector<S> {
    fn into_selector(self) -> Option<S> {
        self.spec?.selector
    }
}

/// Defines the handler for a kind of storage object, any change of which may make a pod schedulable.
macro_rules! storage_handler {
    ($name:ident, $kind:ty, $upsert:ident, $remove:ident) => {
        pub(super) fn $name(
            snapshot: &mut Snapshot,
            key: &str,
            object: Option<$kind>,
        ) -> Option<ClusterEvent> {
            match object {
                Some(object) => snapshot.storage_mut().$upsert(object),
                None => snapshot.storage_mut().$remove(key),
            }
            Some(ClusterEvent::StorageChanged { claim: None })
        }
    };
}

storage_handler!(volume, PersistentVolume, upsert_volume, remove_volume);
storage_handler!(storage_class, StorageClass, upsert_class, remove_class);
storage_handler!(csi_node, CSINode, upsert_csi_node, remove_csi_node);
storage_handler!(csi_driver, CSIDriver, upsert_csi_driver, remove_csi_driver);
storage_handler!(storage_capacity, CSIStorageCapacity, upsert_capacity, remove_capacity);

/// Handles a PVC change, which affects only the pods that use the PVC.
pub(super) fn volume_claim(
    snapshot: &mut Snapshot,
    key: &str,
    claim: Option<PersistentVolumeClaim>,
) -> Option<ClusterEvent> {
    match claim {
        Some(claim) => snapshot.storage_mut().upsert_claim(claim),
        None => snapshot.storage_mut().remove_claim(key),
    }
    Some(ClusterEvent::StorageChanged { claim: Some(key.into()) })
}

/// Handles a ResourceClaim change, which may unblock pods waiting for the claim or for devices that it
/// released.
pub(super) fn resource_claim(
    snapshot: &mut Snapshot,
    key: &str,
    claim: Option<ResourceClaim>,
) -> Option<ClusterEvent> {
    let Some(claim) = claim else { return remove_resource_claim(snapshot, key) };

    let ResourceClaimChange { created, deallocated, status } = apply_claim(snapshot, claim);
    if !(created || deallocated || status) {
        return None;
    }
    Some(ClusterEvent::ClaimChanged { key: key.into(), created, deallocated, status })
}

fn remove_resource_claim(snapshot: &mut Snapshot, key: &str) -> Option<ClusterEvent> {
    // A deletion matters only if the claim still held devices, or was left over from an attempt to schedule a pod with
    // extended resources.
    let old = snapshot.devices().claim(key);
    let may_unblock_pods =
        old.is_some_and(|old| allocation(old).is_some() || extended_claim_owner(old).is_some());

    snapshot.devices_mut().remove_claim(key);
    if !may_unblock_pods {
        return None;
    }
    Some(ClusterEvent::ClaimChanged { key: key.into(), created: false, deallocated: true, status: true })
}

pub(super) fn device_class(
    snapshot: &mut Snapshot,
    name: &str,
    class: Option<DeviceClass>,
) -> Option<ClusterEvent> {
    // After a deletion, an older class with the same `extendedResourceName` takes over.
    match class {
        Some(class) => snapshot.devices_mut().upsert_class(class),
        None => snapshot.devices_mut().remove_class(name),
    }
    Some(ClusterEvent::DeviceClassChanged)
}

/// Handles a ResourceSlice change. Even a deletion can make its pool complete or valid.
pub(super) fn resource_slice(
    snapshot: &mut Snapshot,
    name: &str,
    slice: Option<ResourceSlice>,
) -> Option<ClusterEvent> {
    match slice {
        Some(slice) => snapshot.devices_mut().upsert_slice(&slice),
        None => snapshot.devices_mut().remove_slice(name),
    }
    Some(ClusterEvent::DevicesChanged)
}

pub(super) fn workload(
    snapshot: &mut Snapshot,
    key: &str,
    workload: Option<Workload>,
) -> Option<ClusterEvent> {
    let Some(workload) = workload else {
        gangs_mut(snapshot).remove_workload(key);
        return None;
    };
    gangs_mut(snapshot).upsert_workload(key, workload);
    Some(ClusterEvent::WorkloadChanged { key: key.into() })
}

/// Handles a change of namespace labels, which pod affinity can select on. A relist repeats every namespace,
/// so unchanged labels produce no event.
pub(super) fn namespace(
    snapshot: &mut Snapshot,
    name: &str,
    namespace: Option<Namespace>,
) -> Option<ClusterEvent> {
    let old_labels = snapshot.namespace_labels(name).cloned();
    match namespace {
        Some(namespace) => snapshot.upsert_namespace(name, namespace.metadata.labels.unwrap_or_default()),
        None => snapshot.remove_namespace(name),
    }

    if snapshot.namespace_labels(name) == old_labels.as_ref() {
        return None;
    }
    // There is no kind of event for namespaces, so this is the wildcard.
    Some(ClusterEvent::Unknown)
}

pub(super) fn budget(
    snapshot: &mut Snapshot,
    key: &str,
    budget: Option<PodDisruptionBudget>,
) -> Option<ClusterEvent> {
    let (namespace, name) = key.split_once('/')?;
    match budget {
        Some(budget) => snapshot.upsert_budget(namespace, name, &budget),
        None => snapshot.remove_budget(namespace, name),
    }
    None
}

pub(super) fn service(
    snapshot: &mut Snapshot,
    key: &str,
    service: Option<ObjectWithSelector<MatchLabels>>,
) -> Option<ClusterEvent> {
    upsert_match_labels(snapshot, SelectingKind::Service, key, service)
}

pub(super) fn replication_controller(
    snapshot: &mut Snapshot,
    key: &str,
    controller: Option<ObjectWithSelector<MatchLabels>>,
) -> Option<ClusterEvent> {
    upsert_match_labels(snapshot, SelectingKind::ReplicationController, key, controller)
}

pub(super) fn replica_set(
    snapshot: &mut Snapshot,
    key: &str,
    set: Option<ObjectWithSelector<LabelSelector>>,
) -> Option<ClusterEvent> {
    let selector = set.and_then(ObjectWithSelector::into_selector);
    upsert_selector(snapshot, SelectingKind::ReplicaSet, key, selector)
}

pub(super) fn stateful_set(
    snapshot: &mut Snapshot,
    key: &str,
    set: Option<ObjectWithSelector<LabelSelector>>,
) -> Option<ClusterEvent> {
    let selector = set.and_then(ObjectWithSelector::into_selector);
    upsert_selector(snapshot, SelectingKind::StatefulSet, key, selector)
}

fn upsert_match_labels(
    snapshot: &mut Snapshot,
    kind: SelectingKind,
    key: &str,
    object: Option<ObjectWithSelector<MatchLabels>>,
) -> Option<ClusterEvent> {
    let labels = object.and_then(ObjectWithSelector::into_selector);
    let selector = labels.map(|labels| LabelSelector { match_labels: Some(labels), match_expressions: None });
    upsert_selector(snapshot, kind, key, selector)
}

/// Stores an object's selector. An object without a selector is treated as deleted, and adds no default
/// spread constraint.
fn upsert_selector(
    snapshot: &mut Snapshot,
    kind: SelectingKind,
    key: &str,
    selector: Option<LabelSelector>,
) -> Option<ClusterEvent> {
    let (namespace, name) = key.split_once('/')?;
    upsert_selecting(snapshot, kind, namespace, name, selector.as_ref());
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{from_value, json};

    use super::*;
    use crate::PodInfo;

    fn labels(value: &str) -> Namespace {
        from_value(json!({"metadata": {"name": "ns", "labels": {"team": value}}})).unwrap()
    }

    /// A pod that matches the selectors in these tests.
    fn web_pod() -> PodInfo {
        let pod: Pod =
            from_value(json!({"metadata": {"namespace": "ns", "name": "p", "labels": {"app": "web"}},
            "spec": {"containers": []}}))
            .unwrap();
        PodInfo::parse(pod).unwrap()
    }

    #[test]
    fn namespace_label_change_emits_event() {
        let mut snapshot = Snapshot::new();
        let steps = [(None, false), (Some("a"), true), (Some("a"), false), (Some("b"), true), (None, true)];
        for (value, wakes) in steps {
            let event = namespace(&mut snapshot, "ns", value.map(labels));
            assert_eq!(event.is_some(), wakes, "{value:?}");
            let known = snapshot.namespace_labels("ns").and_then(|labels| labels.get("team"));
            assert_eq!(known.map(String::as_str), value);
        }
    }

    #[test]
    fn service_without_selector_adds_no_spread_constraints() {
        let pod = web_pod();
        let mut snapshot = Snapshot::new();
        let selecting = |selector| from_value(json!({"spec": {"selector": selector}})).unwrap();
        for (selector, spreads) in [(json!({"app": "web"}), true), (json!(null), false), (json!({}), false)] {
            for (object, spreads) in [(Some(selecting(selector)), spreads), (None, false)] {
                service(&mut snapshot, "ns/web", object);
                assert_eq!(crate::internal::has_default_constraints(&snapshot, &pod), spreads);
            }
        }
    }

    #[test]
    fn pdb_applies_until_deleted() {
        let pods = [Arc::new(web_pod())];
        let mut snapshot = Snapshot::new();
        let spent = json!({"spec": {"selector": {"matchLabels": {"app": "web"}}},
            "status": {"disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}});
        for (object, breaks) in [(Some(from_value(spent).unwrap()), true), (None, false)] {
            assert!(budget(&mut snapshot, "ns/web", object).is_none());
            assert_eq!(snapshot.pdb_violations(&pods), [breaks]);
        }
    }
}
