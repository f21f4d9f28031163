//! The DRA Filter: checks whether a node's devices can satisfy the pod's ResourceClaims.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};

use super::allocate::{AllocationError, Allocator};
use super::{DynamicResources, claims};
use crate::framework::{Cycle, Filter, NodeFilter, Status};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::snapshot::{NodeView, Snapshot, allocation, node_selector_matches};

/// The rejection reason for a node without enough matching devices.
const CANNOT_ALLOCATE: &str = "cannot allocate all claims";
/// The rejection reason for a node that cannot access the devices of an already allocated claim.
pub(super) const CLAIM_UNAVAILABLE: &str = "resourceclaim not available on the node";

/// A pod's ResourceClaims, prepared for filtering nodes.
#[derive(Debug)]
pub(super) struct PodResourceClaims<'a> {
    pub(super) all: Vec<&'a Arc<ResourceClaim>>,
    /// The allocator for the unallocated claims; `None` if all are allocated.
    pub(super) allocator: Option<Allocator<'a>>,
}

impl<'a> PodResourceClaims<'a> {
    /// Prepares the pod's ResourceClaims for filtering nodes; returns `None` if the pod has no claims.
    pub(super) fn for_pod(
        plugin: &DynamicResources,
        snapshot: &'a Snapshot,
        pod: &PodInfo,
    ) -> Result<Option<Self>, Status> {
        let all = claims::pod_claims(pod, snapshot.devices()).map_err(Status::unresolvable)?;
        if all.is_empty() {
            return Ok(None);
        }
        let unallocated = || all.iter().filter(|claim| allocation(claim).is_none()).map(|claim| &***claim);
        let (devices, features) = (snapshot.devices(), plugin.features);
        let new = || Allocator::new(devices, unallocated(), &plugin.selectors, features, plugin.budget);
        let allocator = unallocated().next().map(|_| new()).transpose().map_err(failure_status)?;
        Ok(Some(Self { all, allocator }))
    }

    /// Checks that the unallocated claims can be allocated on the node, and that the allocated claims are
    /// accessible from it.
    fn check_node(&mut self, node: &NodeInfo) -> Result<(), Status> {
        match self
            .allocator
            .as_mut()
            .map_or(Ok(true), |allocator| allocator.fits(node))
            .map_err(failure_status)?
        {
            true => self.check_accessible(node),
            false => Err(Status::unresolvable(CANNOT_ALLOCATE)),
        }
    }

    /// Returns the allocations for the unallocated claims, in claim order.
    pub(super) fn allocate(&mut self, node: &NodeInfo) -> Result<Vec<AllocationResult>, Status> {
        let allocator = self.allocator.as_mut();
        let found = allocator.map_or(Ok(Some(Vec::new())), |allocator| allocator.allocate(node));
        let allocations =
            found.map_err(failure_status)?.ok_or_else(|| Status::unresolvable(CANNOT_ALLOCATE))?;
        self.check_accessible(node).map(|()| allocations)
    }

    fn check_accessible(&self, node: &NodeInfo) -> Result<(), Status> {
        match self.all.iter().any(|claim| is_unavailable_on(claim, node)) {
            true => Err(Status::unresolvable(CLAIM_UNAVAILABLE)),
            false => Ok(()),
        }
    }
}

/// Whether the claim is allocated devices that are not accessible from the node.
pub(super) fn is_unavailable_on(claim: &ResourceClaim, node: &NodeInfo) -> bool {
    let selector = allocation(claim).and_then(|allocation| allocation.node_selector.as_ref());
    selector.is_some_and(|selector| !node_selector_matches(selector, node))
}

fn failure_status(failure: AllocationError) -> Status {
    match failure {
        AllocationError::Fatal(reason) => Status::error(reason),
        AllocationError::OnNode(reason) => Status::unresolvable(reason),
        AllocationError::BudgetExceeded => Status::unresolvable("timed out trying to allocate devices"),
    }
}

/// A filter that rejects every node with the same status.
struct RejectAllNodes(Status);

impl NodeFilter for RejectAllNodes {
    fn check(&mut self, _: NodeView<'_>) -> Result<(), Status> {
        Err(self.0.clone())
    }
}

impl Filter for DynamicResources {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        if !claims::has_claims(cycle.pod) {
            return None;
        }
        match PodResourceClaims::for_pod(self, cycle.snapshot, cycle.pod) {
            Ok(claims) => Some(Box::new(claims?)),
            Err(status) => Some(Box::new(RejectAllNodes(status))),
        }
    }
}

impl NodeFilter for PodResourceClaims<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        let Some(info) = node.info() else { return Ok(()) };
        self.check_node(info)
    }
}
