//! The DRA Reserve: records allocations in the snapshot before they are written to the API server.

use std::sync::Arc;

use super::extended::ExtendedResourceClaim;
use super::filter::PodResourceClaims;
use super::{DynamicResources, claims};
use crate::framework::{Binding, Reserve, Status};
use crate::snapshot::{DevicePlan, PlannedClaim, Snapshot, allocation};

impl Reserve for DynamicResources {
    fn reserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>) -> Result<(), Status> {
        let plan = plan_allocations(self, snapshot, binding)?;
        if !plan.claims.is_empty() {
            snapshot.devices_mut().set_plan(&binding.pod.key, plan);
        }
        Ok(())
    }

    fn unreserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>) {
        if snapshot.devices().plan(&binding.pod.key).is_some() {
            snapshot.devices_mut().drop_plan(&binding.pod.key);
        }
    }
}

fn plan_allocations(
    plugin: &DynamicResources,
    snapshot: &Snapshot,
    binding: &Binding<'_>,
) -> Result<DevicePlan, Status> {
    let Some(mut claims) = PodResourceClaims::for_pod(plugin, snapshot, binding.pod)? else {
        return Ok(DevicePlan::default());
    };
    let Some(node) = snapshot.node(binding.node).and_then(|view| view.info()) else {
        return Err(Status::error("claim allocation not found for node"));
    };

    // The allocations come in the order of the unallocated claims, followed by that for extended resources.
    let extended = ExtendedResourceClaim::for_node(snapshot, binding.pod, node);
    let mut allocations = claims.allocate(node, extended.as_ref())?.into_iter();
    let mut plan = DevicePlan::default();
    for claim in claims.all {
        // An earlier attempt may have reserved the claim and then stopped while waiting for binding conditions.
        if claims::is_reserved_for(claim, binding.pod) && !claims::has_binding_conditions(allocation(claim)) {
            continue;
        }
        let allocation = if allocation(claim).is_none() { allocations.next() } else { None };
        plan.claims.push(PlannedClaim { claim: Arc::clone(claim), allocation, written: Arc::default() });
    }
    if let Some(ExtendedResourceClaim { claim, status }) = extended {
        plan.claims.push(PlannedClaim {
            claim: Arc::new(claim),
            allocation: allocations.next(),
            written: Arc::default(),
        });
        plan.extended_resources = Some(status);
    }
    Ok(plan)
}
