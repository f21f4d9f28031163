//! The DRA allocator: finds devices in a node's pools that satisfy all requests and constraints of a pod's claims.
//!
//! The backtracking search tries each matching device for one request after another, and returns the first
//! solution, as upstream does. It enumerates combinations of devices for a request rather than permutations,
//! since their order does not matter: a request for 8 of 16 devices has 12,870 choices instead of
//! 518,918,400.

mod allocation_result;
mod candidate;
mod constraint;
mod counters;
mod requests;
mod search;
mod shared;

#[cfg(test)]
mod differential;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod shared_tests;
#[cfg(test)]
mod tests;

use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};

use super::DeviceFeatures;
use super::selector::SelectorCache;
use crate::node::NodeInfo;
use crate::snapshot::Devices;
use requests::ParsedClaim;
use search::DeviceSearch;

/// The maximum number of devices that can be allocated to one claim.
pub(super) const MAX_RESULTS: usize = 32;
/// The maximum number of subrequests in a `firstAvailable` list.
const MAX_SUBREQUESTS: usize = 8;

/// An error that aborts the search for devices. Its text is what the pod's status says, worded as upstream's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AllocationError {
    /// A claim or DeviceClass is invalid.
    Fatal(String),
    /// Allocation is impossible on this node only.
    OnNode(String),
    /// The search exceeded its cost budget.
    BudgetExceeded,
}

/// Allocates devices to a pod's claims, which are prepared once and then tried on many nodes.
#[derive(Debug)]
pub(super) struct Allocator<'a> {
    devices: &'a Devices,
    claims: Vec<ParsedClaim<'a>>,
    features: DeviceFeatures,
    /// The remaining search budget across all nodes, in CEL cost units.
    budget: u64,
}

impl<'a> Allocator<'a> {
    pub(super) fn new(
        devices: &'a Devices,
        claims: impl IntoIterator<Item = &'a ResourceClaim>,
        selectors: &SelectorCache,
        features: DeviceFeatures,
        budget: u64,
    ) -> Result<Self, AllocationError> {
        let mut next_index = 0;
        let mut parsed = Vec::new();
        for claim in claims {
            parsed.push(ParsedClaim::new(claim, devices, selectors, &mut next_index)?);
        }
        Ok(Self { devices, claims: parsed, features, budget })
    }

    /// The part of the search budget that has not been spent.
    pub(super) fn budget(&self) -> u64 {
        self.budget
    }

    /// Whether all claims can be allocated on the node. Cheaper than building the allocation results.
    pub(super) fn fits(&mut self, node: &NodeInfo) -> Result<bool, AllocationError> {
        self.search(node).map(|found| found.is_some())
    }

    /// Returns one allocation per claim, or `None` if not all claims can be allocated on the node.
    pub(super) fn allocate(
        &mut self,
        node: &NodeInfo,
    ) -> Result<Option<Vec<AllocationResult>>, AllocationError> {
        self.search(node)?.map(|search| search.results()).transpose()
    }

    /// Whether any request has more than one `firstAvailable` subrequest.
    pub(super) fn has_alternatives(&self) -> bool {
        self.claims.iter().flat_map(|claim| &claim.requests).any(|request| request.alternatives.len() > 1)
    }

    /// Scores a node: 8 points for each prioritized list whose first subrequest is selected, down to 1 point
    /// for the eighth and last.
    pub(super) fn score(&mut self, node: &NodeInfo) -> i64 {
        let Ok(Some(search)) = self.search(node) else { return 0 };
        let selected = search.selected().filter(|(alternative, _)| alternative.subrequest.is_some());
        selected.map(|(_, index)| i64::try_from(MAX_SUBREQUESTS.saturating_sub(index)).unwrap_or(0)).sum()
    }

    /// Runs the search on a node, and returns its final state if it found a solution.
    fn search(&mut self, node: &NodeInfo) -> Result<Option<DeviceSearch<'_, 'a>>, AllocationError> {
        let mut search = DeviceSearch::new(self.devices, &self.claims, self.features, node, &mut self.budget);
        if search.run()? {
            return Ok(Some(search));
        }
        // The devices of an invalid pool might have been enough.
        if search.has_invalid_pool() {
            return Err(AllocationError::OnNode("invalid resource pools were encountered".to_owned()));
        }
        Ok(None)
    }
}
