//! The DRA PostFilter: when no node is feasible, deallocates a claim whose devices are unavailable on a
//! rejected node, or deletes a stale claim for extended resources.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::ResourceClaim;

use super::filter::{CLAIM_UNAVAILABLE, is_unavailable_on};
use super::{DynamicResources, claims, extended};
use crate::framework::{
    Cycle, NodeStatus, Plugin, PostFilter, PostFilterOutcome, PreFilter, Profile, Reason,
};
use crate::pod::PodInfo;
use crate::snapshot::allocation;

impl PostFilter for DynamicResources {
    fn post_filter(&self, cycle: &Cycle<'_>, _: &Profile, refused: &[NodeStatus]) -> PostFilterOutcome {
        // A stale claim that is terminating and deallocated goes away by itself.
        if let Some(claim) = extended::stale_claim(cycle.snapshot, cycle.pod)
            && (claim.metadata.deletion_timestamp.is_none() || allocation(claim).is_some())
        {
            let reasons = vec!["deletion of ResourceClaim completed".into()];
            return PostFilterOutcome::Deallocate { claim: Arc::clone(claim), reasons };
        }

        // If PreFilter failed, upstream has no claims in its cycle state and reports `no new claims to deallocate`.
        let claims = claims::pod_claims(cycle.pod, cycle.snapshot.devices()).unwrap_or_default();
        let needs_devices = !claims.is_empty() || extended::uses_classes(cycle.snapshot, cycle.pod);
        if !needs_devices || self.pre_filter(cycle).is_err() {
            return PostFilterOutcome::Ineligible(vec!["no new claims to deallocate".into()]);
        }

        let unavailable = Reason::device(CLAIM_UNAVAILABLE);
        let ours = refused.iter().filter(|refused| {
            refused.plugin == self.name() && refused.status.reasons().contains(&unavailable)
        });
        let nodes: Vec<_> = ours.filter_map(|refused| cycle.snapshot.view(refused.node).info()).collect();
        for claim in claims {
            if has_no_other_consumers(claim, cycle.pod)
                && nodes.iter().any(|node| is_unavailable_on(claim, node))
            {
                let reasons = vec!["deallocation of ResourceClaim completed".into()];
                return PostFilterOutcome::Deallocate { claim: Arc::clone(claim), reasons };
            }
        }
        PostFilterOutcome::Ineligible(vec!["still not schedulable".into()])
    }
}

/// Whether the claim is reserved for no consumer other than the pod.
fn has_no_other_consumers(claim: &ResourceClaim, pod: &PodInfo) -> bool {
    let reserved = claim.status.as_ref().and_then(|status| status.reserved_for.as_deref());
    match reserved.unwrap_or_default() {
        [] => true,
        [consumer] => *consumer.uid == *pod.uid,
        _ => false,
    }
}
