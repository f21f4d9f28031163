//! Records an event on each expanded PVC, saying that an external controller must resize the volume.

use crate::Result;
use crate::runner::{EventToRecord, Informer, Informers, Key, Plan, Reconcile, Severity, Wiring, reference};
use crate::storage::{requested_size, size};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use std::sync::Arc;

/// The controller `persistentvolume-expander-controller`.
#[derive(Debug)]
pub struct VolumeExpansionController {
    claims: Informer<PersistentVolumeClaim>,
}

impl VolumeExpansionController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { claims: informers.get() }
    }
}

/// Whether a bound PVC requests more storage than its current capacity.
fn needs_expansion(claim: &PersistentVolumeClaim) -> bool {
    let status = claim.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"));
    let capacity = size(status.and_then(|status| status.capacity.as_ref()));
    capacity.is_some_and(|capacity| capacity < requested_size(claim))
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
        Ok(self.claims.get(key).filter(|claim| needs_expansion(claim)))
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
                needs_expansion(&serde_json::from_value(claim).unwrap()),
                expected,
                "{phase} {capacity} {requested}"
            );
        }
    }
}
