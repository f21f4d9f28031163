//! A brute-force reference allocator for tests: tries every device set for every request, and validates each
//! complete solution.

use std::collections::BTreeMap;

/// A simplified model of a node's devices and a pod's claims.
#[derive(Debug, Clone)]
pub(super) struct AllocationProblem {
    pub(super) devices: Vec<DeviceModel>,
    pub(super) claims: Vec<ClaimModel>,
    /// The capacity of the shared counter; `None` if devices consume no counters.
    pub(super) counter: Option<i64>,
    pub(super) taints_enabled: bool,
}

#[derive(Debug, Clone)]
pub(super) struct DeviceModel {
    pub(super) model: &'static str,
    pub(super) numa: Option<i64>,
    pub(super) allocated: bool,
    pub(super) tainted: bool,
    pub(super) consumes: i64,
}

#[derive(Debug, Clone)]
pub(super) struct ClaimModel {
    /// The `firstAvailable` subrequests of each device request.
    pub(super) requests: Vec<Vec<SubRequestModel>>,
    /// The requests whose devices must share a NUMA node; `None` for no constraint, empty for all requests.
    pub(super) aligned: Option<Vec<usize>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SubRequestModel {
    /// The number of devices; zero means allocation mode `All`.
    pub(super) count: usize,
    pub(super) selector: SelectorModel,
    pub(super) admin: bool,
    pub(super) tolerates: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SelectorModel {
    Any,
    Model,
    Numa,
}

impl SelectorModel {
    pub(super) fn matches(self, device: &DeviceModel) -> bool {
        match self {
            Self::Any => true,
            Self::Model => device.model == "a",
            Self::Numa => device.numa == Some(0),
        }
    }
}

/// The selected subrequest and devices, by claim and request.
pub(super) type AllocationSolution = Vec<Vec<(usize, Vec<usize>)>>;

impl AllocationProblem {
    /// Whether any valid allocation exists.
    pub(super) fn is_solvable(&self) -> bool {
        let positions: Vec<_> = (0..self.claims.len())
            .flat_map(|c| (0..self.claims[c].requests.len()).map(move |r| (c, r)))
            .collect();
        self.extend(&positions, &mut self.claims.iter().map(|_| Vec::new()).collect())
    }

    fn extend(&self, positions: &[(usize, usize)], solution: &mut AllocationSolution) -> bool {
        let Some(((claim, request), rest)) = positions.split_first() else { return self.accepts(solution) };
        for alternative in 0..self.claims[*claim].requests[*request].len() {
            for set in 0_u32..1 << self.devices.len() {
                let devices = (0..self.devices.len()).filter(|device| set & 1 << device != 0).collect();
                solution[*claim].push((alternative, devices));
                let found = self.extend(rest, solution);
                solution[*claim].pop();
                if found {
                    return true;
                }
            }
        }
        false
    }

    /// Whether a solution satisfies all selectors, counts, taints, counters and constraints.
    pub(super) fn accepts(&self, solution: &AllocationSolution) -> bool {
        let mut before: Vec<(usize, usize)> = Vec::new();
        let mut used =
            self.devices.iter().filter(|device| device.allocated).map(|device| device.consumes).sum::<i64>();
        for (claim, requests) in solution.iter().enumerate() {
            for (request, (alternative, devices)) in requests.iter().enumerate() {
                let sub_request = self.claims[claim].requests[request][*alternative];
                if !self.has_requested_count(sub_request, devices) {
                    return false;
                }
                for device in devices {
                    let shape = &self.devices[*device];
                    let held = |by: Option<usize>| {
                        before.iter().any(|(c, d)| d == device && by.is_none_or(|claim| claim == *c))
                    };
                    let free =
                        if sub_request.admin { !held(Some(claim)) } else { !shape.allocated && !held(None) };
                    let tolerable = !self.taints_enabled || !shape.tainted || sub_request.tolerates;
                    if !free || !tolerable || !sub_request.selector.matches(shape) {
                        return false;
                    }
                    before.push((claim, *device));
                    used += shape.consumes;
                    if shape.consumes > 0 && self.counter.is_some_and(|counter| used > counter) {
                        return false;
                    }
                }
            }
            if !self.is_aligned(claim, requests) {
                return false;
            }
        }
        true
    }

    fn has_requested_count(&self, sub_request: SubRequestModel, devices: &[usize]) -> bool {
        let all = (0..self.devices.len())
            .filter(|device| sub_request.selector.matches(&self.devices[*device]))
            .count();
        if sub_request.count == 0 {
            devices.len() == all && all > 0
        } else {
            devices.len() == sub_request.count
        }
    }

    fn is_aligned(&self, claim: usize, requests: &[(usize, Vec<usize>)]) -> bool {
        let Some(constrained) = &self.claims[claim].aligned else { return true };
        let mut nodes: BTreeMap<Option<i64>, usize> = BTreeMap::new();
        for (request, (_, devices)) in requests.iter().enumerate() {
            if constrained.is_empty() || constrained.contains(&request) {
                for device in devices {
                    *nodes.entry(self.devices[*device].numa).or_default() += 1;
                }
            }
        }
        nodes.is_empty() || nodes.len() == 1 && !nodes.contains_key(&None)
    }
}
