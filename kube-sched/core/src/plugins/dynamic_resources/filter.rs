//! The DRA Filter: checks whether a node's devices can satisfy the pod's ResourceClaims.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};

use super::allocate::{AllocationError, Allocator};
use super::extended::ExtendedResourceClaim;
use super::{DynamicResources, claims, extended};
use crate::framework::{Cycle, Filter, NodeFilter, Reason, Status};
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
    plugin: &'a DynamicResources,
    snapshot: &'a Snapshot,
    pod: &'a PodInfo,
    pub(super) all: Vec<&'a Arc<ResourceClaim>>,
    /// The allocator for the unallocated claims; `None` if all are allocated.
    pub(super) allocator: Option<Allocator<'a>>,
    /// The remaining search budget for nodes on which the pod needs a claim for its extended resources.
    extended_budget: u64,
}

/// The outcome of a search for devices on one node.
enum Search<T> {
    /// All claims are allocated already, and the node needs none for extended resources.
    NothingToAllocate,
    /// The allocator has run, with this result.
    Done(T),
}

impl<'a> PodResourceClaims<'a> {
    /// Prepares the pod's ResourceClaims for filtering nodes; returns `None` if the pod needs no devices.
    pub(super) fn for_pod(
        plugin: &'a DynamicResources,
        snapshot: &'a Snapshot,
        pod: &'a PodInfo,
    ) -> Result<Option<Self>, Status> {
        let devices = snapshot.devices();
        let all = claims::pod_claims(pod, devices)?;
        if all.is_empty() && !extended::uses_classes(snapshot, pod) {
            return Ok(None);
        }

        let mut allocator = None;
        if unallocated(&all).next().is_some() {
            let new =
                Allocator::new(devices, unallocated(&all), &plugin.selectors, plugin.features, plugin.budget);
            allocator = Some(new.map_err(failure_status)?);
        }
        Ok(Some(Self { plugin, snapshot, pod, all, allocator, extended_budget: plugin.budget }))
    }

    /// Checks that the unallocated claims can be allocated on the node, and that the allocated claims are
    /// accessible from it.
    fn check_node(&mut self, node: &NodeInfo) -> Result<(), Status> {
        let extended = ExtendedResourceClaim::for_node(self.snapshot, self.pod, node);
        match self.search(extended.as_ref(), |allocator| allocator.fits(node))? {
            Search::Done(false) => Err(Status::unresolvable(Reason::device(CANNOT_ALLOCATE))),
            Search::Done(true) | Search::NothingToAllocate => self.check_accessible(node),
        }
    }

    /// Returns the allocations for the unallocated claims, in claim order, and then that for `extended`.
    pub(super) fn allocate(
        &mut self,
        node: &NodeInfo,
        extended: Option<&ExtendedResourceClaim>,
    ) -> Result<Vec<AllocationResult>, Status> {
        let allocations = match self.search(extended, |allocator| allocator.allocate(node))? {
            Search::Done(Some(allocations)) => allocations,
            Search::Done(None) => return Err(Status::unresolvable(Reason::device(CANNOT_ALLOCATE))),
            Search::NothingToAllocate => Vec::new(),
        };
        self.check_accessible(node)?;
        Ok(allocations)
    }

    /// Runs an allocator for the unallocated claims and `extended`.
    fn search<T>(
        &mut self,
        extended: Option<&ExtendedResourceClaim>,
        run: impl FnOnce(&mut Allocator<'_>) -> Result<T, AllocationError>,
    ) -> Result<Search<T>, Status> {
        let Some(extended) = extended else {
            return match &mut self.allocator {
                Some(allocator) => run(allocator).map(Search::Done).map_err(failure_status),
                None => Ok(Search::NothingToAllocate),
            };
        };

        // The claim for extended resources differs from node to node, so it needs an allocator of its own.
        let mut claims: Vec<&ResourceClaim> = unallocated(&self.all).collect();
        claims.push(&extended.claim);
        let DynamicResources { selectors, features, .. } = self.plugin;
        let mut allocator =
            Allocator::new(self.snapshot.devices(), claims, selectors, *features, self.extended_budget)
                .map_err(failure_status)?;
        let found = run(&mut allocator);
        self.extended_budget = allocator.budget();
        found.map(Search::Done).map_err(failure_status)
    }

    fn check_accessible(&self, node: &NodeInfo) -> Result<(), Status> {
        if self.all.iter().any(|claim| is_unavailable_on(claim, node)) {
            return Err(Status::unresolvable(Reason::device(CLAIM_UNAVAILABLE)));
        }
        Ok(())
    }
}

fn unallocated<'a>(all: &[&'a Arc<ResourceClaim>]) -> impl Iterator<Item = &'a ResourceClaim> {
    all.iter().copied().map(|claim| &**claim).filter(|claim| allocation(claim).is_none())
}

/// Whether the claim is allocated devices that are not accessible from the node.
pub(super) fn is_unavailable_on(claim: &ResourceClaim, node: &NodeInfo) -> bool {
    let selector = allocation(claim).and_then(|allocation| allocation.node_selector.as_ref());
    selector.is_some_and(|selector| !node_selector_matches(selector, node))
}

fn failure_status(failure: AllocationError) -> Status {
    match failure {
        AllocationError::Fatal(reason) => Status::error(reason),
        AllocationError::OnNode(reason) => Status::unresolvable(Reason::device(reason)),
        AllocationError::BudgetExceeded => {
            Status::unresolvable(Reason::device("timed out trying to allocate devices"))
        }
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
