//! Storage object in use protection: a deleted PV, PVC or VolumeAttributesClass remains until it is unused.
//!
//! The API server adds a finalizer to each new PV and PVC, and these controllers remove it. They also add it
//! to older PVs and PVCs, and to VolumeAttributesClasses. From Kubernetes 1.37 on, a PVC's
//! `Unused` condition records when the last pod stopped referencing it.

mod live_usage;
#[cfg(test)]
mod tests;
mod unused;

pub(crate) use unused::PvcUnusedConditionController;

use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::objects::storage;
use crate::runner::{Action, Informer, Informers, Key, Object, Plan, Reconcile, TypedResource, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use live_usage::LiveUsage;
use std::collections::BTreeSet;
use std::sync::Arc;

const PVC_FINALIZER: &str = "kubernetes.io/pvc-protection";
const PV_FINALIZER: &str = "kubernetes.io/pv-protection";
const VAC_FINALIZER: &str = "kubernetes.io/vac-protection";
/// The name of the index of PVs and PVCs by their current or target VolumeAttributesClass.
const BY_CLASS: &str = "attributes class";
/// The name of the index of pods by the PVCs they use.
const BY_CLAIM: &str = "volume claims";

/// Removes the protection finalizer from deleted PVCs that no pod uses.
#[derive(Debug)]
pub(crate) struct ClaimProtectionController {
    informers: Arc<Informers>,
    claims: Informer<PersistentVolumeClaim>,
    pods: Informer<Pod>,
    live_usage: LiveUsage,
}

/// Removes the protection finalizer from deleted PVs that are not bound to a PVC.
#[derive(Debug)]
pub(crate) struct VolumeProtectionController {
    volumes: Informer<PersistentVolume>,
}

/// Removes the protection finalizer from deleted VolumeAttributesClasses that no PV or PVC uses.
#[derive(Debug)]
pub(crate) struct ClassProtectionController {
    classes: Informer<VolumeAttributesClass>,
    volumes: Informer<PersistentVolume>,
    claims: Informer<PersistentVolumeClaim>,
}

/// An object whose protection finalizer must be added, or removed once the object is unused.
#[derive(Debug)]
pub(crate) struct ProtectedObject<K> {
    object: Arc<K>,
    action: FinalizerAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FinalizerAction {
    /// The object is not terminating, and lacks the finalizer.
    Add,
    /// The object is terminating, but still in use.
    Keep,
    /// The object is terminating and unused.
    Remove,
}

impl FinalizerAction {
    /// Decides on an object that has passed [`filter_needing_finalizer_change`].
    fn new<K: TypedResource>(object: &K, is_used: bool) -> Self {
        if !is_terminating(object) {
            Self::Add
        } else if is_used {
            Self::Keep
        } else {
            Self::Remove
        }
    }
}

impl ClaimProtectionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_CLAIM, |pod| claims_of(pod).iter().map(ToString::to_string).collect());
        Self {
            informers: informers.clone(),
            claims: informers.get(),
            pods,
            live_usage: LiveUsage::new(informers.get()),
        }
    }
}

impl VolumeProtectionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { volumes: informers.get() }
    }
}

impl ClassProtectionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let volumes = informers.get();
        let claims = informers.get();
        Informer::index(&volumes, BY_CLASS, classes_of_volume);
        Informer::index(&claims, BY_CLASS, classes_of_claim);
        Self { classes: informers.get(), volumes, claims }
    }
}

fn classes_of_volume(volume: &PersistentVolume) -> Vec<String> {
    let class = volume.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
    class.filter(|class| !class.is_empty()).into_iter().collect()
}

/// Returns the VolumeAttributesClasses that a PVC requests, currently has, or is being modified to.
fn classes_of_claim(claim: &PersistentVolumeClaim) -> Vec<String> {
    let spec = claim.spec.as_ref();
    let status = claim.status.as_ref();
    let changing = status.and_then(|status| status.modify_volume_status.as_ref());
    let named = [
        spec.and_then(|spec| spec.volume_attributes_class_name.clone()),
        status.and_then(|status| status.current_volume_attributes_class_name.clone()),
        changing.and_then(|changing| changing.target_volume_attributes_class_name.clone()),
    ];
    let named: BTreeSet<String> = named.into_iter().flatten().filter(|class| !class.is_empty()).collect();
    named.into_iter().collect()
}

/// Whether the kubelet has shut the pod down, so that it only waits for finalizers. These may in turn wait
/// for its ephemeral PVCs.
fn is_shut_down(pod: &Pod) -> bool {
    pods::is_terminating(pod) && pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// Returns the PVCs that a scheduled pod uses. Unscheduled pods do not count, since they cannot start with a
/// terminating PVC.
fn claims_of(pod: &Pod) -> Vec<Key> {
    if pods::node_name(pod).is_empty() {
        return Vec::new();
    }

    let is_shut_down = is_shut_down(pod);
    let used = storage::claims_of(pod).filter(|claim| !(claim.is_ephemeral && is_shut_down));
    used.map(|claim| claim.key).collect()
}

fn is_terminating<K: TypedResource>(object: &K) -> bool {
    object.meta().deletion_timestamp.is_some()
}

/// Returns the object if it is terminating and has `finalizer`, or is not terminating and lacks it.
fn filter_needing_finalizer_change<K: TypedResource>(
    object: Option<Arc<K>>,
    finalizer: &str,
) -> Option<Arc<K>> {
    object.filter(|object| {
        let has_finalizer = object.meta().finalizers.iter().flatten().any(|existing| existing == finalizer);
        has_finalizer == is_terminating(object.as_ref())
    })
}

fn plan<K: TypedResource>(view: &ProtectedObject<K>, finalizer: &str) -> Plan
where
    Object: From<K>,
{
    if view.action == FinalizerAction::Keep {
        return Plan::nothing();
    }

    let mut object = view.object.as_ref().clone();
    let finalizers = object.meta_mut().finalizers.get_or_insert_default();
    if view.action == FinalizerAction::Remove {
        finalizers.retain(|existing| existing != finalizer);
    } else {
        finalizers.push(finalizer.to_owned());
    }
    Plan::of(vec![Action::Update(object.into())])
}

impl Reconcile for ClaimProtectionController {
    type View = ProtectedObject<PersistentVolumeClaim>;

    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
        wiring.watch::<Pod>(|change| match (&change.old, &change.new) {
            (Some(old), None) => claims_of(old),
            (Some(old), Some(new)) if new.metadata.uid != old.metadata.uid || is_shut_down(new) => {
                claims_of(old)
            }
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        // This comes before the early returns, so that no finding is left behind for a PVC that is gone.
        let is_known_unused = self.live_usage.take_unused(key);
        let Some(object) = filter_needing_finalizer_change(self.claims.get(key), PVC_FINALIZER) else {
            return Ok(None);
        };
        if !is_terminating(object.as_ref()) {
            return Ok(Some(ProtectedObject { object, action: FinalizerAction::Add }));
        }

        let is_used = if self.pods.count_by_index(BY_CLAIM, &key.to_string()) > 0 {
            true
        } else {
            // The pod cache may be stale, so a miss is confirmed with a live list.
            !is_known_unused && self.live_usage.is_used(self.informers.client(), key).await?
        };
        let action = FinalizerAction::new(object.as_ref(), is_used);
        Ok(Some(ProtectedObject { object, action }))
    }

    fn plan(&self, view: &Self::View, _: Timestamp) -> Plan {
        plan(view, PVC_FINALIZER)
    }
}

impl Reconcile for VolumeProtectionController {
    type View = ProtectedObject<PersistentVolume>;

    fn name(&self) -> &'static str {
        "persistentvolume-protection"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolume>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(object) = filter_needing_finalizer_change(self.volumes.get(key), PV_FINALIZER) else {
            return Ok(None);
        };
        let phase = object.status.as_ref().and_then(|status| status.phase.as_deref());
        let is_used = phase == Some("Bound");
        let action = FinalizerAction::new(object.as_ref(), is_used);
        Ok(Some(ProtectedObject { object, action }))
    }

    fn plan(&self, view: &Self::View, _: Timestamp) -> Plan {
        plan(view, PV_FINALIZER)
    }
}

impl Reconcile for ClassProtectionController {
    type View = ProtectedObject<VolumeAttributesClass>;

    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<VolumeAttributesClass>();

        // Only the classes that an object had before can have become unused.
        wiring.watch::<PersistentVolume>(|change| {
            change.old.as_deref().map_or_default(classes_of_volume).into_iter().map(Key::cluster).collect()
        });
        wiring.watch::<PersistentVolumeClaim>(|change| {
            change.old.as_deref().map_or_default(classes_of_claim).into_iter().map(Key::cluster).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(object) = filter_needing_finalizer_change(self.classes.get(key), VAC_FINALIZER) else {
            return Ok(None);
        };
        let users = self.volumes.count_by_index(BY_CLASS, &key.name)
            + self.claims.count_by_index(BY_CLASS, &key.name);
        let action = FinalizerAction::new(object.as_ref(), users > 0);
        Ok(Some(ProtectedObject { object, action }))
    }

    fn plan(&self, view: &Self::View, _: Timestamp) -> Plan {
        plan(view, VAC_FINALIZER)
    }
}
