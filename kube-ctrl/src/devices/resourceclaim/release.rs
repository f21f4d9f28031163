//! Deallocates and deletes unused ResourceClaims.

use super::ClaimView;
use super::references::{self, FINALIZER};
use crate::runner::{Action, Delete, Plan, Target};
use k8s_openapi::api::resource::v1::ResourceClaim;

/// Removes finished pods from `reservedFor`. Once it is empty, deallocates the devices, deletes a claim
/// generated for a finished pod, and removes the finalizer of a claim that is being deleted.
///
/// The finalizer stays on a ResourceClaim that is not being deleted. The scheduler adds the finalizer before
/// allocating, so removing it could race with a new allocation and leave the claim unprotected.
pub(super) fn plan(view: &ClaimView) -> Plan {
    let claim = view.claim.as_ref();
    let has_finalizer = claim.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER);
    let unused = view.consumers.is_empty();
    let is_deleting = claim.metadata.deletion_timestamp.is_some();
    let allocated = claim.status.as_ref().is_some_and(|status| status.allocation.is_some());
    let has_finished_consumers = view.consumers.len() < references::reserved_for(claim).len();
    let can_deallocate = unused && has_finalizer;

    // The finalizer goes in a later reconcile than the allocation.
    let mut actions = Vec::new();
    if has_finished_consumers || (can_deallocate && is_deleting && allocated) {
        actions.push(release(view, can_deallocate));
    } else if can_deallocate && is_deleting {
        actions.push(remove_finalizer(claim));
    }

    if unused && view.orphaned && !is_deleting {
        actions.push(Delete::of(Target::of(claim)).into());
    }
    Plan::of(actions)
}

/// Removes the finalizer. The devices are deallocated earlier, because other finalizers may keep the claim
/// for a while.
fn remove_finalizer(claim: &ResourceClaim) -> Action {
    let mut claim = claim.clone();
    if let Some(finalizers) = &mut claim.metadata.finalizers {
        finalizers.retain(|finalizer| finalizer != FINALIZER);
    }
    Action::Update(claim.into())
}

fn release(view: &ClaimView, deallocate: bool) -> Action {
    let mut claim = view.claim.as_ref().clone();
    let status = claim.status.get_or_insert_default();
    status.reserved_for = if view.consumers.is_empty() { None } else { Some(view.consumers.clone()) };
    if deallocate {
        status.allocation = None;
        status.devices = None;
    }
    Action::UpdateStatus(claim.into())
}
