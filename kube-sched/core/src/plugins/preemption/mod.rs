//! The `DefaultPreemption` plugin, which evicts lower-priority pods to schedule a higher-priority pod.

mod cache;
mod candidate;
mod dry_run;

#[cfg(test)]
mod tests;

use serde::Deserialize;

use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::{
    Code, Cycle, NodeStatus, Plugin, PluginArgs, PluginCache, PostFilter, PostFilterOutcome, Preemption,
    Profile, Reason, Status,
};
use crate::plugins::args::{decode, errors_to_result};
use crate::pod::PodInfo;
use crate::schedule::count_reasons;
use crate::snapshot::{NodeId, Snapshot};
use cache::DryRunCache;
use candidate::PreemptionCandidate;
use dry_run::PreemptionDryRun;

/// Finds a node on which preempting lower-priority pods lets the pod fit, and picks the least disruptive victims: by
/// PodDisruptionBudget (PDB) violations first, then priority, number and start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultPreemption {
    /// The minimum number of candidate nodes, as a percentage of all nodes, 0 to 100. Default 10.
    pub min_candidate_nodes_percentage: u8,
    /// The minimum number of candidate nodes. Default 100.
    pub min_candidate_nodes_absolute: u32,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DefaultPreemptionArgs {
    min_candidate_nodes_percentage: Option<i64>,
    min_candidate_nodes_absolute: Option<i64>,
}

impl Default for DefaultPreemption {
    fn default() -> Self {
        Self { min_candidate_nodes_percentage: 10, min_candidate_nodes_absolute: 100 }
    }
}

impl DefaultPreemption {
    /// The plugin's name.
    pub const NAME: &str = "DefaultPreemption";

    /// Parses `DefaultPreemptionArgs`.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields, numbers out of range, and when `minCandidateNodesPercentage`
    /// and `minCandidateNodesAbsolute` are both zero.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        const PERCENTAGE: &str = "minCandidateNodesPercentage";
        const ABSOLUTE: &str = "minCandidateNodesAbsolute";
        let args: DefaultPreemptionArgs = decode(Self::NAME, args, &[PERCENTAGE, ABSOLUTE])?;
        let default = Self::default();
        let percentage =
            args.min_candidate_nodes_percentage.unwrap_or(default.min_candidate_nodes_percentage.into());
        let absolute =
            args.min_candidate_nodes_absolute.unwrap_or(default.min_candidate_nodes_absolute.into());

        let mut errors = FieldErrors::default();
        if !(0..=100).contains(&percentage) {
            errors.invalid(PERCENTAGE, percentage, "not in valid range [0, 100]");
        }
        if absolute < 0 {
            errors.invalid(ABSOLUTE, absolute, "not in valid range [0, inf)");
        }
        if percentage == 0 && absolute == 0 {
            errors.invalid(PERCENTAGE, 0, format_args!("cannot be zero at the same time as {ABSOLUTE}"));
            errors.invalid(ABSOLUTE, 0, format_args!("cannot be zero at the same time as {PERCENTAGE}"));
        }
        errors_to_result(Self::NAME, errors)?;

        Ok(Self {
            min_candidate_nodes_percentage: u8::try_from(percentage).unwrap_or(u8::MAX),
            min_candidate_nodes_absolute: u32::try_from(absolute).unwrap_or(u32::MAX),
        })
    }

    fn num_candidates(&self, nodes: usize) -> usize {
        let share = nodes * usize::from(self.min_candidate_nodes_percentage) / 100;
        share.max(usize::try_from(self.min_candidate_nodes_absolute).unwrap_or(usize::MAX)).min(nodes)
    }
}

impl Plugin for DefaultPreemption {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(PostFilter);
}

impl PostFilter for DefaultPreemption {
    fn post_filter(&self, cycle: &Cycle<'_>, profile: &Profile, refused: &[NodeStatus]) -> PostFilterOutcome {
        self.post_filter_again(cycle, profile, refused, &mut PluginCache::default())
    }

    fn post_filter_again(
        &self,
        cycle: &Cycle<'_>,
        profile: &Profile,
        refused: &[NodeStatus],
        memo: &mut PluginCache,
    ) -> PostFilterOutcome {
        if let Some(reason) = ineligibility_reason(cycle, refused) {
            return PostFilterOutcome::Ineligible(vec![format!("preemption: {reason}").into()]);
        }
        let cache = memo.get::<DryRunCache>();
        let DryRunNodeResults { candidates: found, failed } =
            self.find_candidates(cycle, profile, refused, cache);
        let candidates = found.iter().filter_map(|node| cache.candidate(*node));
        match candidates.min_by_key(|candidate| candidate.cost) {
            Some(candidate) => PostFilterOutcome::Resolved(candidate.to_preemption()),
            None => {
                let statuses: Vec<_> = failed.iter().filter_map(|node| cache.status(*node)).collect();
                PostFilterOutcome::Unresolved(vec![failure_message(cycle.snapshot, &statuses)])
            }
        }
    }

    fn ways_out(&self, cycle: &Cycle<'_>, profile: &Profile, refused: &[NodeStatus]) -> Vec<Preemption> {
        if ineligibility_reason(cycle, refused).is_some() {
            return Vec::new();
        }
        let mut cache = DryRunCache::default();
        let evaluated = self.find_candidates(cycle, profile, refused, &mut cache);
        let mut candidates: Vec<_> =
            evaluated.candidates.iter().filter_map(|node| cache.candidate(*node)).collect();
        candidates.sort_by_key(|candidate| candidate.cost);
        candidates.into_iter().map(PreemptionCandidate::to_preemption).collect()
    }
}

/// The nodes that the dry run evaluated, split into candidates and failures.
struct DryRunNodeResults {
    candidates: Vec<NodeId>,
    failed: Vec<NodeId>,
}

impl DefaultPreemption {
    /// Runs the dry run on nodes until there are enough candidates, including one without PDB violations.
    fn find_candidates(
        &self,
        cycle: &Cycle<'_>,
        profile: &Profile,
        refused: &[NodeStatus],
        cache: &mut DryRunCache,
    ) -> DryRunNodeResults {
        let num_candidates = self.num_candidates(cycle.snapshot.node_count());
        let potential_nodes = refused.iter().filter(|refused| refused.status.code == Code::Unschedulable);
        let mut run = PreemptionDryRun::new(cycle, profile);
        cache.refresh(cycle.snapshot);

        let mut evaluated = DryRunNodeResults { candidates: Vec::new(), failed: Vec::new() };
        let mut has_non_violating = false;
        for NodeStatus { node, .. } in potential_nodes {
            match cache.get_or_evaluate(&mut run, *node) {
                Ok(candidate) => {
                    has_non_violating |= candidate.violations == 0;
                    evaluated.candidates.push(*node);
                }
                Err(_) => evaluated.failed.push(*node),
            }
            if has_non_violating && evaluated.candidates.len() >= num_candidates {
                break;
            }
        }
        evaluated
    }
}

/// Returns the reason why the pod is not eligible to preempt others, if any.
fn ineligibility_reason(cycle: &Cycle<'_>, refused: &[NodeStatus]) -> Option<&'static str> {
    let policy = cycle.pod.spec().and_then(|spec| spec.preemption_policy.as_deref());
    if policy == Some("Never") {
        return Some("not eligible due to preemptionPolicy=Never.");
    }

    // A pod whose earlier victims are still terminating waits for them, unless that node has become useless to it.
    let node = cycle.snapshot.node(cycle.pod.nominated_node()?)?;
    if refused.iter().any(|refused| refused.node == node.id() && refused.status.code == Code::Unresolvable) {
        return None;
    }
    if node.pods().iter().any(|pod| pod.priority < cycle.pod.priority && is_terminating_by_preemption(pod)) {
        return Some("not eligible due to a terminating pod on the nominated node.");
    }
    None
}

/// Whether a pod is terminating because it was preempted.
fn is_terminating_by_preemption(pod: &PodInfo) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut preempted = conditions.filter(|condition| condition.type_ == "DisruptionTarget");
    pod.is_terminating()
        && preempted.any(|condition| {
            condition.status == "True" && condition.reason.as_deref() == Some("PreemptionByScheduler")
        })
}

/// Summarizes in upstream's wording why preemption failed on all nodes.
fn failure_message(snapshot: &Snapshot, statuses: &[&Status]) -> Reason {
    let total = snapshot.node_count();
    let reasons = statuses.iter().flat_map(|status| status.reasons()).map(|reason| (reason, 1));
    let not_helpful = Reason::from("Preemption is not helpful for scheduling");
    let unresolvable = (&not_helpful, total.saturating_sub(statuses.len()));
    let counts = count_reasons(reasons.chain([unresolvable]));
    format!("preemption: 0/{total} nodes are available: {counts}.").into()
}
