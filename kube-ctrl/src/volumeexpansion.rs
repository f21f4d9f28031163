//! Tells users whose PVC was expanded that resizing the volume is up to its provisioner.

use crate::Result;
use crate::runner::{Informer, Informers, Key, Note, Plan, Reconcile, Severity, Wiring, reference};
use crate::storage::{size, wanted_size};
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

/// Whether a claim asks for more than its volume has.
fn has_grown(claim: &PersistentVolumeClaim) -> bool {
    let status = claim.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"));
    let has = size(status.and_then(|status| status.capacity.as_ref()));
    has.is_some_and(|has| has < wanted_size(claim))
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
        Ok(self.claims.get(key).filter(|claim| has_grown(claim)))
    }

    fn plan(&self, claim: &Self::View, _: Timestamp) -> Plan {
        let note = Note {
            about: reference(claim.as_ref()),
            severity: Severity::Normal,
            reason: "ExternalExpanding",
            message: "waiting for an external controller to expand this PVC".into(),
        };
        Plan::of(vec![note.into()])
    }
}

#[cfg(test)]
mod tests {
    use super::has_grown;
    use serde_json::json;

    #[test]
    fn only_bound_claims_can_grow() {
        for (phase, has, wanted, expected) in [
            ("Bound", "1Gi", "2Gi", true),
            ("Bound", "1Gi", "1024Mi", false),
            ("Bound", "2Gi", "1Gi", false),
            ("Pending", "1Gi", "2Gi", false),
        ] {
            let claim = json!({
                "metadata": {"name": "c"},
                "spec": {"resources": {"requests": {"storage": wanted}}},
                "status": {"phase": phase, "capacity": {"storage": has}},
            });
            assert_eq!(
                has_grown(&serde_json::from_value(claim).unwrap()),
                expected,
                "{phase} {has} {wanted}"
            );
        }
    }
}
