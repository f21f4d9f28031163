//! Records an event on each expanded PVC, saying that an external controller must resize the volume.

use crate::error::Result;
use crate::objects::metadata::annotation;
use crate::objects::storage::{PRE_RESIZE_CAPACITY, requested_size, size};
use crate::runner::{EventToRecord, Informer, Informers, Key, Plan, Reconcile, Severity, Wiring, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use std::sync::Arc;

/// The controller `persistentvolume-expander-controller`.
#[derive(Debug)]
pub(crate) struct VolumeExpansionController {
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
}

impl VolumeExpansionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { claims: informers.get(), volumes: informers.get() }
    }
}

/// Whether a bound PVC requests more storage than its current capacity, or its PV is half resized.
fn needs_expansion(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let status = claim.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"));
    let capacity = size(status.and_then(|status| status.capacity.as_ref()));
    let is_resizing = annotation(&volume.metadata, PRE_RESIZE_CAPACITY).is_some();
    capacity.is_some_and(|capacity| is_resizing || capacity < requested_size(claim))
}

impl Reconcile for VolumeExpansionController {
    type View = Arc<PersistentVolumeClaim>;

    fn name(&self) -> &'static str {
        "volume_expand"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
        let volume = name.and_then(|name| self.volumes.get(&Key::cluster(name))).unwrap_or_default();
        if needs_expansion(&claim, &volume) { Ok(Some(claim)) } else { Ok(None) }
    }

    fn plan(&self, claim: &Self::View, _: Timestamp) -> Plan {
        let event = EventToRecord {
            about: reference(claim.as_ref()),
            severity: Severity::Normal,
            reason: "ExternalExpanding",
            message: "waiting for an external controller to expand this PVC".into(),
        };
        Plan::of(vec![event.into()])
    }
}

#[cfg(test)]
mod tests {
    use super::needs_expansion;
    use serde_json::json;

    #[test]
    fn pvc_of_half_resized_pv_needs_expansion() {
        let claim = json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
        let volume = json!({"metadata": {"annotations": {super::PRE_RESIZE_CAPACITY: "1Gi"}}});
        assert!(needs_expansion(
            &serde_json::from_value(claim).unwrap(),
            &serde_json::from_value(volume).unwrap()
        ));
    }

    #[test]
    fn only_bound_pvc_above_capacity_needs_expansion() {
        for (phase, capacity, requested, expected) in [
            ("Bound", "1Gi", "2Gi", true),
            ("Bound", "1Gi", "1024Mi", false),
            ("Bound", "2Gi", "1Gi", false),
            ("Pending", "1Gi", "2Gi", false),
        ] {
            let claim = json!({
                "metadata": {"name": "c"},
                "spec": {"resources": {"requests": {"storage": requested}}},
                "status": {"phase": phase, "capacity": {"storage": capacity}},
            });
            assert_eq!(
                needs_expansion(&serde_json::from_value(claim).unwrap(), &Default::default()),
                expected,
                "{phase} {capacity} {requested}"
            );
        }
    }
}
