//! Maintains the `Unused` condition of PVCs, from Kubernetes 1.37 on.

use crate::error::Result;
use crate::objects::pods::Pod;
use crate::objects::storage;
use crate::runner::{Action, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::sync::Arc;

const UNUSED: &str = "Unused";
/// The minor version of Kubernetes from which on PVCs have the condition.
const UNUSED_SINCE_MINOR: u32 = 37;

/// Sets a PVC's `Unused` condition according to whether any non-terminal pod references the PVC.
#[derive(Debug)]
pub(crate) struct PvcUnusedConditionController {
    informers: Arc<Informers>,
    claims: Informer<PersistentVolumeClaim>,
    pods: Informer<Pod>,
}

impl PvcUnusedConditionController {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(storage::BY_CLAIM, storage::claim_index_values);
        Self { informers: informers.clone(), claims: informers.get(), pods }
    }
}

/// A PVC whose `Unused` condition does not reflect its usage.
#[derive(Debug)]
pub(crate) struct OutdatedClaim {
    claim: Arc<PersistentVolumeClaim>,
    usage: Usage,
}

#[derive(Clone, Copy, Debug)]
enum Usage {
    InUse,
    Unused,
}

impl Usage {
    fn condition_status(self) -> &'static str {
        match self {
            Self::InUse => "False",
            Self::Unused => "True",
        }
    }
}

impl Reconcile for PvcUnusedConditionController {
    type View = OutdatedClaim;

    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
        wiring.watch::<Pod>(|change| {
            let old_claims = change.old.as_deref().map(storage::claim_index_values);
            let new_claims = change.new.as_deref().map(storage::claim_index_values);
            if old_claims == new_claims {
                return Vec::new();
            }
            change.versions().flat_map(|pod| storage::claims_of(pod)).map(|claim| claim.key).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let claim = self.claims.get(key).filter(|claim| claim.metadata.deletion_timestamp.is_none());
        let Some(claim) = claim else { return Ok(None) };
        let users = self.pods.by_index(storage::BY_CLAIM, &key.to_string());
        let usage = if users.is_empty() { Usage::Unused } else { Usage::InUse };

        let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_up_to_date = conditions
            .any(|existing| existing.type_ == UNUSED && existing.status == usage.condition_status());
        if is_up_to_date || !self.informers.is_at_least(UNUSED_SINCE_MINOR).await? {
            return Ok(None);
        }
        Ok(Some(OutdatedClaim { claim, usage }))
    }

    fn plan(&self, view: &OutdatedClaim, now: Timestamp) -> Plan {
        let (reason, message) = match view.usage {
            Usage::Unused => ("NoPodsUsingPVC", "No pods are currently referencing this PVC"),
            Usage::InUse => ("PodUsingPVC", "A pod is currently referencing this PVC"),
        };
        let mut claim = PersistentVolumeClaim::clone(&view.claim);
        let conditions = claim.status.get_or_insert_default().conditions.get_or_insert_default();
        conditions.retain(|existing| existing.type_ != UNUSED);
        conditions.push(PersistentVolumeClaimCondition {
            type_: UNUSED.to_owned(),
            status: view.usage.condition_status().to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(Time(now)),
            last_probe_time: None,
        });
        Plan::of(vec![Action::UpdateStatus(claim.into())])
    }
}
