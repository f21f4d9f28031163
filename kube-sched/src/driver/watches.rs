//! The resources that the scheduler watches.
//!
//! [`WATCHED_RESOURCES`] has a row for each kind. Each row gets a reflector task, which decodes objects into
//! [`WatchedChange`]s and sends them to the scheduling loop through one shared channel.

mod decode;

use std::fmt::Debug;
use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::Client;
use kube_ctrl_informer::ReadError;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};

pub(super) use self::decode::DecodedObject;
use self::decode::{decode_lean_pod, decode_node, decode_object, decode_pod};
use super::reflector::Reflector;
use super::{event_handlers, server_version};
use crate::framework::{ClusterEvent, Registry};
use crate::internal::{Interners, TaintRule};
use crate::snapshot::Snapshot;
use crate::{Config, NodeInfo, PodInfo};

/// The capacity of the channel of decoded changes. Watches block when it is full.
const CHANNEL_CAPACITY: usize = 256;

/// A watched kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchedKind {
    Node,
    Pod,
    PersistentVolumeClaim,
    PersistentVolume,
    StorageClass,
    CsiNode,
    CsiDriver,
    CsiStorageCapacity,
    ResourceClaim,
    DeviceClass,
    ResourceSlice,
    DeviceTaintRule,
    Workload,
    Namespace,
    PodDisruptionBudget,
    Service,
    ReplicationController,
    ReplicaSet,
    StatefulSet,
}

/// The list path and the handlers of one watched resource.
#[derive(Debug)]
pub(super) struct WatchedResource {
    pub(super) kind: WatchedKind,
    /// The API path that lists the resource across all namespaces.
    pub(super) path: &'static str,
    /// Decodes an added or modified object.
    pub(super) decode: fn(&str, &mut Interners) -> Result<DecodedObject, ReadError>,
    /// Builds the deletion event for the object with this key.
    pub(super) on_delete: fn(String) -> WatchedChange,
}

/// Builds the row of a kind whose changes a function of [`event_handlers`] applies to the snapshot. A generic function
/// could not, because a function pointer cannot capture the handler.
macro_rules! handled_by {
    ($handler:ident, $kind:ident, $path:literal) => {
        WatchedResource {
            kind: WatchedKind::$kind,
            path: $path,
            decode: |text, _| {
                decode_object(text, |key, object| object_change(key, Some(object), event_handlers::$handler))
            },
            on_delete: |key| object_change(key, None, event_handlers::$handler),
        }
    };
}

/// All watched resources.
pub(super) static WATCHED_RESOURCES: &[WatchedResource] = &[
    WatchedResource {
        kind: WatchedKind::Node,
        path: "/api/v1/nodes",
        decode: decode_node,
        on_delete: WatchedChange::NodeDeleted,
    },
    WatchedResource {
        kind: WatchedKind::Pod,
        path: "/api/v1/pods",
        decode: decode_pod,
        on_delete: WatchedChange::PodDeleted,
    },
    handled_by!(volume_claim, PersistentVolumeClaim, "/api/v1/persistentvolumeclaims"),
    handled_by!(volume, PersistentVolume, "/api/v1/persistentvolumes"),
    handled_by!(storage_class, StorageClass, "/apis/storage.k8s.io/v1/storageclasses"),
    handled_by!(csi_node, CsiNode, "/apis/storage.k8s.io/v1/csinodes"),
    handled_by!(csi_driver, CsiDriver, "/apis/storage.k8s.io/v1/csidrivers"),
    handled_by!(storage_capacity, CsiStorageCapacity, "/apis/storage.k8s.io/v1/csistoragecapacities"),
    handled_by!(resource_claim, ResourceClaim, "/apis/resource.k8s.io/v1/resourceclaims"),
    handled_by!(device_class, DeviceClass, "/apis/resource.k8s.io/v1/deviceclasses"),
    handled_by!(workload, Workload, "/apis/scheduling.k8s.io/v1alpha1/workloads"),
    handled_by!(namespace, Namespace, "/api/v1/namespaces"),
    handled_by!(budget, PodDisruptionBudget, "/apis/policy/v1/poddisruptionbudgets"),
    handled_by!(service, Service, "/api/v1/services"),
    handled_by!(replication_controller, ReplicationController, "/api/v1/replicationcontrollers"),
    handled_by!(replica_set, ReplicaSet, "/apis/apps/v1/replicasets"),
    handled_by!(stateful_set, StatefulSet, "/apis/apps/v1/statefulsets"),
    // These two reach the snapshot through the scheduling loop, which adds the rules' taints to the slices.
    WatchedResource {
        kind: WatchedKind::ResourceSlice,
        path: "/apis/resource.k8s.io/v1/resourceslices",
        decode: |text, _| decode_object(text, |key, slice| WatchedChange::Slice(key, Some(Box::new(slice)))),
        on_delete: |key| WatchedChange::Slice(key, None),
    },
    WatchedResource {
        kind: WatchedKind::DeviceTaintRule,
        path: "/apis/resource.k8s.io/v1/devicetaintrules",
        decode: |text, _| {
            decode_object(text, |key, rule| WatchedChange::TaintRule(key, Some(Box::new(rule))))
        },
        on_delete: |key| WatchedChange::TaintRule(key, None),
    },
];

/// Replaces the row of pods in a scheduler that has neither extenders nor other plugins than the built-in ones.
static LEAN_PODS: WatchedResource = WatchedResource {
    kind: WatchedKind::Pod,
    path: "/api/v1/pods",
    decode: decode_lean_pod,
    on_delete: WatchedChange::PodDeleted,
};

/// A change seen by a watch. The key is the name for cluster-scoped objects, and `namespace/name` otherwise.
#[derive(Debug)]
pub(super) enum WatchedChange {
    /// A node and its raw JSON, for extenders that are not `nodeCacheCapable`.
    Node(Arc<NodeInfo>, Box<RawValue>),
    NodeDeleted(String),
    Pod(Arc<PodInfo>),
    PodDeleted(String),
    /// A ResourceSlice by name; `None` if it was deleted.
    Slice(String, Option<Box<ResourceSlice>>),
    /// A DeviceTaintRule by name; `None` if it was deleted.
    TaintRule(String, Option<Box<TaintRule>>),
    /// A change of any other kind.
    Object(ObjectChange),
    /// The list of this kind has completed, so its cache is synced.
    Synced(WatchedKind),
}

/// Applies an object to the snapshot, given its key and current state (`None` if deleted).
type ObjectEventHandler<K> = fn(&mut Snapshot, &str, Option<K>) -> Option<ClusterEvent>;

type SnapshotUpdateFn = dyn FnOnce(&mut Snapshot) -> Option<ClusterEvent> + Send;

/// A watch event for an object, as a closure that applies it directly to the snapshot.
pub(super) struct ObjectChange(Box<SnapshotUpdateFn>);

impl ObjectChange {
    pub(super) fn new<K: Send + 'static>(
        key: String,
        object: Option<K>,
        handler: ObjectEventHandler<K>,
    ) -> Self {
        Self::from_fn(move |snapshot| handler(snapshot, &key, object))
    }

    pub(super) fn from_fn(
        update: impl FnOnce(&mut Snapshot) -> Option<ClusterEvent> + Send + 'static,
    ) -> Self {
        Self(Box::new(update))
    }

    /// Applies the change, and returns a cluster event if it may make pending pods schedulable.
    pub(super) fn apply(self, snapshot: &mut Snapshot) -> Option<ClusterEvent> {
        (self.0)(snapshot)
    }
}

impl Debug for ObjectChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectChange").finish_non_exhaustive()
    }
}

fn object_change<K: Send + 'static>(
    key: String,
    object: Option<K>,
    handler: ObjectEventHandler<K>,
) -> WatchedChange {
    WatchedChange::Object(ObjectChange::new(key, object, handler))
}

/// The running watches of all resources, which stop when this value is dropped.
#[derive(Debug)]
pub(super) struct ResourceWatches {
    changes: mpsc::Receiver<WatchedChange>,
    tasks: JoinSet<()>,
}

impl ResourceWatches {
    /// Starts a reflector for each resource, which retries on failure. Objects are decoded in the reflectors'
    /// tasks, so the scheduling loop only applies them.
    pub(super) fn start(client: &Client, config: &Config, rng: &mut Rng) -> Self {
        let (sender, changes) = mpsc::channel(CHANNEL_CAPACITY);
        let mut tasks = JoinSet::new();

        for mut resource in WATCHED_RESOURCES {
            if resource.kind == WatchedKind::Pod && !needs_whole_pods(config) {
                resource = &LEAN_PODS;
            }
            let seed = rng.u64(..);
            let reflector = Reflector::new(client.clone(), resource, sender.clone(), seed)
                .with_version_gauge(config.metrics.informer_version(resource.path));
            tasks.spawn(reflector.run());
        }
        tasks.spawn(server_version::follow(client.clone(), sender));

        Self { changes, tasks }
    }

    /// Returns the next change without blocking.
    pub(super) fn try_next(&mut self) -> Option<WatchedChange> {
        self.changes.try_recv().ok()
    }

    /// Waits for the next change. Panics if a watch has panicked, since its kind would otherwise silently go stale.
    pub(super) async fn next(&mut self) -> Option<WatchedChange> {
        loop {
            tokio::select! {
                biased;
                change = self.changes.recv() => return change,
                Some(ended) = self.tasks.join_next() => resume_panic(ended),
            }
        }
    }
}

/// Passes the panic of a task on to the scheduler's caller.
pub(super) fn resume_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

/// Whether the scheduler has an extender or an out-of-tree plugin, which may read any field of a pod.
fn needs_whole_pods(config: &Config) -> bool {
    let built_in = Registry::default();
    let mut plugins = config.profiles.iter().flat_map(|profile| &profile.plugins);
    !config.extenders.is_empty() || plugins.any(|enabled| !built_in.knows(enabled.plugin.name()))
}

#[cfg(test)]
mod tests {
    use kube_ctrl_informer::Versioned;

    use super::*;

    #[test]
    fn every_kind_has_one_watched_resource() {
        let mut kinds: Vec<_> = WATCHED_RESOURCES.iter().map(|resource| resource.kind).collect();
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), WATCHED_RESOURCES.len());
        assert_eq!(kinds.last(), Some(&WatchedKind::StatefulSet));
    }

    #[test]
    fn watch_decode_extracts_key_and_resource_version() {
        for (namespace, key) in [("", "web"), (r#""namespace":"ns","#, "ns/web")] {
            let object =
                format!(r#"{{"metadata":{{{namespace}"name":"web","resourceVersion":"7"}},"spec":{{}}}}"#);
            for resource in WATCHED_RESOURCES {
                let decoded = (resource.decode)(&object, &mut Interners::default()).unwrap();
                assert_eq!((decoded.key.as_str(), decoded.version()), (key, Some("7")));
            }
        }
    }

    #[test]
    fn watch_decode_drops_managed_fields() {
        let object = r#"{"metadata":{"namespace":"ns","name":"web","managedFields":[{"manager":"m"}]}}"#;
        let kind = WatchedKind::PersistentVolumeClaim;
        let resource = WATCHED_RESOURCES.iter().find(|resource| resource.kind == kind).unwrap();
        let decoded = (resource.decode)(object, &mut Interners::default()).unwrap();
        let WatchedChange::Object(change) = decoded.change else { panic!("an object") };
        let mut snapshot = Snapshot::new();
        change.apply(&mut snapshot);
        assert_eq!(
            snapshot.storage().persistent_volume_claim("ns/web").unwrap().metadata.managed_fields,
            None
        );
    }

    #[test]
    fn pod_decode_keeps_fields_needed_for_scheduling() {
        let cpu = |amount| serde_json::json!({"requests": {"cpu": amount}});
        let condition = |kind, reason| serde_json::json!({"type": kind, "status": "False", "reason": reason});
        let conditions = [
            ("Ready", ""),
            ("PodScheduled", ""),
            ("DisruptionTarget", ""),
            ("PodResizePending", "Infeasible"),
        ];
        let whole = serde_json::json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "resources": cpu("4")}]}, "status": {
            "conditions": conditions.map(|(kind, reason)| condition(kind, reason)),
            "containerStatuses": [{"name": "c", "resources": cpu("2")}]}});
        let WatchedChange::Pod(read) =
            decode_pod(&whole.to_string(), &mut Interners::default()).unwrap().change
        else {
            panic!("a pod")
        };
        let whole = PodInfo::parse(serde_json::from_value(whole).unwrap()).unwrap();
        assert_eq!((&read.requests, &read.status), (&whole.requests, &whole.status));
    }

    #[test]
    fn default_scheduler_keeps_no_environment_or_annotations() {
        assert!(!needs_whole_pods(&Config::default()));

        let text = r#"{"metadata": {"name": "p", "annotations": {"a": "b"}}, "spec": {"containers": [
            {"name": "c", "env": [{"name": "A"}], "resources": {"requests": {"cpu": "2"}}}]}}"#;
        let decoded = (LEAN_PODS.decode)(text, &mut Interners::default()).unwrap();
        let WatchedChange::Pod(pod) = decoded.change else { panic!("a pod") };
        assert_eq!((&pod.annotations, &pod.spec().unwrap().containers[0].env), (&None, &None));
        assert_eq!(pod.requests.base.milli_cpu, 2000);
    }

    #[test]
    fn node_decode_rejects_invalid_quantity_and_type() {
        let bad = r#"{"metadata":{"name":"n"},"status":{"allocatable":{"cpu":"lots"}}}"#;
        for object in [bad, r#"{"metadata":7}"#] {
            assert!(decode_node(object, &mut Interners::default()).is_err(), "{object}");
        }
    }
}
