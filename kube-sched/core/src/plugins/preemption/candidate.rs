//! Preemption candidates, and the cost by which they are ranked.

use std::cmp::Reverse;
use std::sync::Arc;

use jiff::Timestamp;

use crate::framework::Preemption;
use crate::pod::PodInfo;
use crate::snapshot::NodeId;

/// A preemption candidate: a node and its victims.
#[derive(Debug)]
pub(super) struct PreemptionCandidate {
    node: NodeId,
    /// The victims, most important first.
    victims: Vec<Arc<PodInfo>>,
    /// The number of victims whose eviction violates a PDB.
    pub(super) violations: usize,
    /// The candidate with the lowest cost is chosen.
    pub(super) cost: PreemptionCost,
}

/// The ranking key of a candidate. Fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PreemptionCost {
    violations: usize,
    highest_priority: i32,
    priority_sum: i64,
    victim_count: usize,
    /// The earliest start time of the highest-priority victims; later is better.
    earliest_start: Reverse<Timestamp>,
}

impl PreemptionCandidate {
    /// Creates a candidate. `victims` must be sorted with the most important first.
    pub(super) fn new(node: NodeId, victims: Vec<Arc<PodInfo>>, violations: usize) -> Self {
        let cost = cost(&victims, violations);
        Self { node, victims, violations, cost }
    }

    pub(super) fn victims(&self) -> &[Arc<PodInfo>] {
        &self.victims
    }

    pub(super) fn to_preemption(&self) -> Preemption {
        let victims = self.victims.iter().map(|pod| Arc::clone(&pod.key)).collect();
        Preemption { node: self.node, victims, violations: self.violations }
    }
}

/// Computes a candidate's cost. If all else is equal, victims that started later are preferred.
fn cost(victims: &[Arc<PodInfo>], violations: usize) -> PreemptionCost {
    let highest = victims.first().map_or(i32::MIN, |victim| victim.priority);
    let important = victims.iter().filter(|victim| victim.priority == highest);
    let earliest = important.map(|victim| start_time(victim)).min().unwrap_or(Timestamp::MAX);
    PreemptionCost {
        violations,
        highest_priority: highest,
        // Priorities are shifted to be non-negative, so that many victims with a negative one do not look cheap.
        priority_sum: victims.iter().map(|victim| i64::from(victim.priority) - i64::from(i32::MIN)).sum(),
        victim_count: victims.len(),
        earliest_start: Reverse(earliest),
    }
}

/// Returns a pod's start time; a pod that has not started counts as the newest.
fn start_time(pod: &PodInfo) -> Timestamp {
    pod.started.unwrap_or(Timestamp::MAX)
}

/// The sort key for pod importance: priority, then start time. Smaller is more important.
pub(super) fn importance_key(pod: &PodInfo) -> (Reverse<i32>, Timestamp) {
    (Reverse(pod.priority), start_time(pod))
}
