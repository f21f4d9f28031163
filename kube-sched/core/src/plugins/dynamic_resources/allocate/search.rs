//! The backtracking search for devices on one node.

use k8s_openapi::api::resource::v1::AllocationResult;

use super::super::DeviceFeatures;
use super::allocation_result::{ChosenDevice, DeviceChoice, build_result};
use super::candidate::{CandidateDevice, PoolWithCounters, gather, tolerates_all};
use super::constraint::AllocatedAttributeValues;
use super::requests::{AllocationMode, ParsedClaim, RequestAlternative};
use super::{AllocationError, MAX_RESULTS};
use crate::node::NodeInfo;
use crate::snapshot::Devices;

/// The cost of trying to allocate one device, in CEL cost units.
const DEVICE_ATTEMPT_COST: u64 = 10;

/// The cached result of matching a device against a request.
#[derive(Clone, Copy)]
enum DeviceMatchResult {
    Unknown,
    Match,
    Mismatch,
}

pub(super) struct DeviceSearch<'s, 'a> {
    claims: &'s [ParsedClaim<'a>],
    features: DeviceFeatures,
    budget: &'s mut u64,
    pools: Vec<PoolWithCounters<'a>>,
    candidates: Vec<CandidateDevice<'a>>,
    /// The cached results of matching devices against selectors, indexed by request or subrequest and by
    /// candidate device.
    match_cache: Vec<DeviceMatchResult>,
    /// The matching devices of each request or subrequest with allocation mode `All`.
    all_matches: Vec<Vec<usize>>,
    /// The devices chosen so far for each claim.
    chosen: Vec<Vec<DeviceChoice>>,
    /// The index of the selected subrequest, by claim and request.
    selected: Vec<Vec<usize>>,
    /// The attribute values of the devices chosen so far, by claim and constraint.
    constraint_states: Vec<Vec<AllocatedAttributeValues<'a>>>,
}

/// The position in the search: the indices of the claim, request and subrequest being tried.
#[derive(Clone, Copy)]
struct DeviceSearchPosition {
    claim: usize,
    request: usize,
    alternative: usize,
}

impl<'s, 'a> DeviceSearch<'s, 'a> {
    pub(super) fn new(
        devices: &'a Devices,
        claims: &'s [ParsedClaim<'a>],
        features: DeviceFeatures,
        node: &NodeInfo,
        budget: &'s mut u64,
    ) -> Self {
        let (pools, candidates) = gather(devices, features, node);
        let requests = claims.iter().flat_map(|claim| &claim.requests);
        let alternatives: usize = requests.map(|request| request.alternatives.len()).sum();
        Self {
            match_cache: vec![DeviceMatchResult::Unknown; alternatives * candidates.len()],
            all_matches: vec![Vec::new(); alternatives],
            chosen: vec![Vec::new(); claims.len()],
            selected: claims.iter().map(|claim| vec![0; claim.requests.len()]).collect(),
            constraint_states: claims
                .iter()
                .map(|claim| vec![AllocatedAttributeValues::default(); claim.constraints.len()])
                .collect(),
            claims,
            features,
            budget,
            pools,
            candidates,
        }
    }

    /// Runs the search, and returns whether all claims could be allocated.
    pub(super) fn run(&mut self) -> Result<bool, AllocationError> {
        self.check_device_counts()?;
        self.allocate_request(0, 0)
    }

    pub(super) fn has_invalid_pool(&self) -> bool {
        self.pools.iter().any(|state| state.pool.fault().is_some())
    }

    /// Returns the selected subrequest of each request, with its index in the request.
    pub(super) fn selected(&self) -> impl Iterator<Item = (&RequestAlternative<'a>, usize)> {
        let requests =
            self.claims.iter().flat_map(|claim| &claim.requests).zip(self.selected.iter().flatten());
        requests.filter_map(|(request, index)| Some((request.alternatives.get(*index)?, *index)))
    }

    /// Builds the allocation result of each claim.
    pub(super) fn results(&self) -> Result<Vec<AllocationResult>, AllocationError> {
        let mut results = Vec::with_capacity(self.claims.len());
        for (index, claim) in self.claims.iter().enumerate() {
            let chosen: Vec<_> = self.chosen[index].iter().map(|choice| self.resolve(*choice)).collect();
            results.push(build_result(claim, &self.selected[index], &chosen, self.features)?);
        }
        Ok(results)
    }

    fn resolve(&self, choice: DeviceChoice) -> ChosenDevice<'a> {
        let CandidateDevice { pool, slice, device, .. } = self.candidates[choice.candidate];
        ChosenDevice { choice, pool: self.pools[pool].id, slice, device }
    }

    /// Resolves the requests with allocation mode `All`, and rejects claims that exceed the device limit.
    fn check_device_counts(&mut self) -> Result<(), AllocationError> {
        let claims = self.claims;
        for parsed in claims {
            let mut min_devices = 0_usize;
            for request in &parsed.requests {
                let mut sizes = Vec::with_capacity(request.alternatives.len());
                for alternative in &request.alternatives {
                    sizes.push(match alternative.mode {
                        AllocationMode::ExactCount(count) => count,
                        AllocationMode::All => self.find_all(parsed, alternative)?,
                    });
                }
                min_devices = min_devices.saturating_add(sizes.into_iter().min().unwrap_or_default());
            }
            if min_devices > MAX_RESULTS {
                let reason = format!(
                    "number of requested devices {min_devices} exceeds the claim limit of {MAX_RESULTS}"
                );
                return Err(AllocationError::Fatal(format!("claim {}: {reason}", parsed.key)));
            }
        }
        Ok(())
    }

    /// Records the devices for a request with allocation mode `All`, and returns their number.
    fn find_all(
        &mut self,
        parsed: &ParsedClaim<'a>,
        alternative: &RequestAlternative<'a>,
    ) -> Result<usize, AllocationError> {
        // "All" is undefined while the devices of any pool are not known for certain.
        for PoolWithCounters { id, pool, .. } in &self.pools {
            let state = match (pool.is_complete(), pool.fault()) {
                (true, None) => continue,
                (false, _) => "currently being updated",
                (true, Some(_)) => "currently invalid",
            };
            let claim = &parsed.key;
            let request = alternative.short_name();
            let context = format!("claim {claim}, request {request}: asks for all devices");
            return Err(AllocationError::Fatal(format!("{context}, but resource pool {id} is {state}")));
        }

        let mut all = Vec::new();
        for candidate in 0..self.candidates.len() {
            if self.is_match(alternative, candidate)? && self.candidates[candidate].has_room(alternative) {
                all.push(candidate);
            }
        }
        let size = all.len();
        if let Some(slot) = self.all_matches.get_mut(alternative.index) {
            *slot = all;
        }
        Ok(size)
    }

    fn is_match(
        &mut self,
        alternative: &RequestAlternative<'a>,
        candidate: usize,
    ) -> Result<bool, AllocationError> {
        let index = alternative.index * self.candidates.len() + candidate;
        let verdict = &mut self.match_cache[index];
        match verdict {
            DeviceMatchResult::Match => return Ok(true),
            DeviceMatchResult::Mismatch => return Ok(false),
            DeviceMatchResult::Unknown => {}
        }

        let device = self.candidates[candidate].device;
        let pool = self.pools[self.candidates[candidate].pool].pool;
        // An incomplete pool may lack the allocated devices that consume its counters.
        let usable = (self.features.partitionable_devices || device.consumes.is_empty())
            && pool.is_complete()
            && pool.fault().is_none();
        let is_match = usable && alternative.matches(&device.facts, self.budget)?;
        *verdict = if is_match { DeviceMatchResult::Match } else { DeviceMatchResult::Mismatch };
        Ok(is_match)
    }

    fn charge(&mut self, cost: u64) -> Result<(), AllocationError> {
        *self.budget = self.budget.checked_sub(cost).ok_or(AllocationError::BudgetExceeded)?;
        Ok(())
    }

    /// Allocates this request of this claim, then recursively all later requests.
    fn allocate_request(&mut self, claim: usize, request: usize) -> Result<bool, AllocationError> {
        let claims = self.claims;
        let Some(parsed) = claims.get(claim) else { return Ok(true) };
        let Some(current) = parsed.requests.get(request) else { return self.allocate_request(claim + 1, 0) };
        for (index, alternative) in current.alternatives.iter().enumerate() {
            let indices = DeviceSearchPosition { claim, request, alternative: index };
            let amount = match alternative.mode {
                AllocationMode::ExactCount(count) => count,
                AllocationMode::All => self.all_matches[alternative.index].len(),
            };
            // A request for all devices needs at least one.
            let has_no_devices = alternative.mode == AllocationMode::All && amount == 0;
            if has_no_devices || self.chosen[claim].len() + amount > MAX_RESULTS {
                continue;
            }

            self.selected[claim][request] = index;
            let found = match alternative.mode {
                AllocationMode::ExactCount(count) => self.allocate_count(indices, alternative, 0, count)?,
                AllocationMode::All => self.allocate_all(indices, alternative, 0)?,
            };
            if found {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Allocates `missing` more devices, starting at candidate index `from`.
    fn allocate_count(
        &mut self,
        indices: DeviceSearchPosition,
        alternative: &RequestAlternative<'a>,
        from: usize,
        missing: usize,
    ) -> Result<bool, AllocationError> {
        if missing == 0 {
            return self.allocate_request(indices.claim, indices.request + 1);
        }
        // Stop early enough to leave candidate devices for the rest of this request's count.
        for candidate in from..(self.candidates.len() + 1).saturating_sub(missing) {
            self.charge(1)?;
            if !self.candidates[candidate].is_free(indices.claim, alternative)
                || !self.is_match(alternative, candidate)?
            {
                continue;
            }
            if !self.allocate_device(indices, alternative, candidate)? {
                continue;
            }
            if self.allocate_count(indices, alternative, candidate + 1, missing - 1)? {
                return Ok(true);
            }
            self.deallocate_device(indices, alternative, candidate);
        }
        Ok(false)
    }

    /// Allocates every matching device, starting at index `from` of the matches.
    fn allocate_all(
        &mut self,
        indices: DeviceSearchPosition,
        alternative: &RequestAlternative<'a>,
        from: usize,
    ) -> Result<bool, AllocationError> {
        let Some(candidate) = self.all_matches[alternative.index].get(from).copied() else {
            return self.allocate_request(indices.claim, indices.request + 1);
        };
        if !self.candidates[candidate].is_free(indices.claim, alternative)
            || !self.allocate_device(indices, alternative, candidate)?
        {
            return Ok(false);
        }
        if self.allocate_all(indices, alternative, from + 1)? {
            return Ok(true);
        }
        self.deallocate_device(indices, alternative, candidate);
        Ok(false)
    }

    /// Allocates a free, matching device, unless its taints, its pool's counters or a constraint prevent that.
    fn allocate_device(
        &mut self,
        indices: DeviceSearchPosition,
        alternative: &RequestAlternative<'a>,
        candidate: usize,
    ) -> Result<bool, AllocationError> {
        self.charge(DEVICE_ATTEMPT_COST)?;
        let pool = self.candidates[candidate].pool;
        let device = self.candidates[candidate].device;
        if self.features.device_taints && !tolerates_all(&device.taints, alternative.tolerations) {
            return Ok(false);
        }

        // A shared device consumes its pool's counters only with its first share.
        if !device.consumes.is_empty() && !self.candidates[candidate].has_shares() {
            let Some(counters) = &mut self.pools[pool].counters else { return Ok(false) };
            if !counters.try_consume(device) {
                return Ok(false);
            }
        }

        let parsed = &self.claims[indices.claim];
        for (index, constraint) in parsed.constraints.iter().enumerate() {
            let state = &mut self.constraint_states[indices.claim][index];
            if !constraint.applies_to(alternative) || state.try_push(constraint, &device.facts) {
                continue;
            }
            // A request for all devices cannot leave this one out.
            if alternative.mode == AllocationMode::All {
                return Err(self.constraint_error(indices, alternative, candidate));
            }
            self.undo_constraints(indices, alternative, index);
            self.release_counters(candidate);
            return Ok(false);
        }

        self.candidates[candidate].take(indices.claim, alternative);
        self.chosen[indices.claim].push(DeviceChoice {
            candidate,
            request: indices.request,
            alternative: indices.alternative,
        });
        Ok(true)
    }

    /// The error for a mode `All` request whose devices violate a constraint.
    fn constraint_error(
        &self,
        indices: DeviceSearchPosition,
        alternative: &RequestAlternative<'a>,
        candidate: usize,
    ) -> AllocationError {
        let claim = &self.claims[indices.claim].key;
        let request = alternative.short_name();
        let CandidateDevice { pool, device, .. } = &self.candidates[candidate];
        let pool = self.pools[*pool].id;
        let device = &device.name;
        AllocationError::Fatal(format!(
            "claim {claim}, request {request}: cannot add device {pool}/{device} because a claim constraint would not be satisfied"
        ))
    }

    fn deallocate_device(
        &mut self,
        indices: DeviceSearchPosition,
        alternative: &RequestAlternative<'a>,
        candidate: usize,
    ) {
        self.chosen[indices.claim].pop();
        self.candidates[candidate].release(indices.claim, alternative);
        self.undo_constraints(indices, alternative, self.claims[indices.claim].constraints.len());
        self.release_counters(candidate);
    }

    /// Backtracks by removing the most recently added device from the claim's first `count` constraints.
    fn undo_constraints(
        &mut self,
        indices: DeviceSearchPosition,
        alternative: &RequestAlternative<'a>,
        count: usize,
    ) {
        let constraints =
            self.claims[indices.claim].constraints.iter().zip(&mut self.constraint_states[indices.claim]);
        for (constraint, state) in constraints.take(count) {
            if constraint.applies_to(alternative) {
                state.pop();
            }
        }
    }

    fn release_counters(&mut self, candidate: usize) {
        let candidate = &self.candidates[candidate];
        if !candidate.has_shares()
            && let Some(counters) = &mut self.pools[candidate.pool].counters
        {
            counters.release(candidate.device);
        }
    }
}
