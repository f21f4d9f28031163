//! The result of a scheduling cycle, with per-node diagnostics.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::ResourceClaim;

use crate::framework::{NodeStatus, Preemption, Reason, Status};
use crate::snapshot::NodeId;

/// The result of a scheduling cycle: for every evaluated node, either the plugin that rejected it and why, or its
/// scores.
#[doc(alias("ScheduleResult", "Diagnosis"))]
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The chosen node, or whether the pod is unschedulable or a plugin failed.
    pub outcome: Outcome,
    /// The number of nodes in the cluster.
    pub total_nodes: usize,
    /// The PreEnqueue or PreFilter plugin that rejected the pod for all nodes, if any, and its status.
    pub refused_pod: Option<(&'static str, Status)>,
    /// The PreFilter plugins that narrowed the set of nodes.
    pub narrowed_by: Vec<&'static str>,
    /// The rejected nodes, in evaluation order.
    pub refused: Vec<NodeStatus>,
    /// The feasible nodes, in the order in which they were found.
    pub feasible: Vec<NodeId>,
    /// The scores of each plugin; empty when one node or none is feasible.
    pub scores: Vec<PluginScores>,
    /// The sum of the weighted scores of each feasible node.
    pub totals: Vec<i64>,
    /// The preemption that would make the pod schedulable, if one was found.
    pub preemption: Option<Preemption>,
    /// Why PostFilter could not make the pod schedulable.
    pub post_filter: Vec<Reason>,
    /// A ResourceClaim to deallocate, because its allocated devices keep the pod from being scheduled.
    pub deallocation: Option<Arc<ResourceClaim>>,
    /// Whether PostFilter found no preemption, so the pod's nominated node is to be cleared.
    pub gives_up_nomination: bool,
}

/// The outcome of a scheduling cycle for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The pod is to be bound to this node.
    Node(Arc<str>),
    /// No node is feasible; the pod waits for a cluster change.
    Unschedulable,
    /// A plugin failed; the pod is retried after a backoff.
    Failed {
        /// The stage at which the plugin failed.
        stage: FailedAt,
        /// The name of the plugin that failed.
        plugin: &'static str,
        /// The plugin's status.
        status: Status,
    },
}

/// The stage at which a plugin's failure aborted the cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailedAt {
    /// Before the cycle: the plugin cannot run as the profile has it.
    Profile,
    /// The PreFilter extension point.
    PreFilter,
    /// The Filter extension point.
    Filter,
    /// The Score extension point: a normalized score is out of range.
    Score,
    /// The Reserve extension point.
    Reserve,
    /// The Permit extension point.
    Permit,
    /// A call to an extender.
    Extender,
}

/// One plugin's scores, in the order of the feasible nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginScores {
    /// The plugin's name.
    pub plugin: &'static str,
    /// The plugin's score weight.
    pub weight: i64,
    /// The raw scores, before normalization.
    pub raw: Vec<i64>,
    /// The normalized scores, multiplied by the weight.
    pub weighted: Vec<i64>,
}

impl Decision {
    pub(super) fn new(total_nodes: usize) -> Self {
        Self {
            outcome: Outcome::Unschedulable,
            total_nodes,
            refused_pod: None,
            narrowed_by: Vec::new(),
            refused: Vec::new(),
            feasible: Vec::new(),
            scores: Vec::new(),
            totals: Vec::new(),
            preemption: None,
            deallocation: None,
            post_filter: Vec::new(),
            gives_up_nomination: false,
        }
    }

    /// The decision for a cycle that cannot begin, because of a plugin in its profile.
    pub(super) fn invalid_profile(total_nodes: usize, plugin: &'static str, message: String) -> Self {
        let outcome = Outcome::Failed { stage: FailedAt::Profile, plugin, status: Status::error(message) };
        Self { outcome, ..Self::new(total_nodes) }
    }

    /// Creates an empty `Decision` that reuses the vector allocations of an earlier one.
    pub(super) fn from_recycled(recycled: Self, total_nodes: usize) -> Self {
        let Self { mut refused, mut feasible, mut scores, mut totals, .. } = recycled;
        refused.clear();
        feasible.clear();
        scores.clear();
        totals.clear();
        Self { refused, feasible, scores, totals, ..Self::new(total_nodes) }
    }

    /// Records that PreFilter ended the cycle. A rejection leaves the pod unschedulable, so that PostFilter still runs;
    /// an error fails the cycle.
    pub(super) fn record_pre_filter_failure(&mut self, plugin: &'static str, status: Status) {
        if status.is_rejection() {
            self.refused_pod = Some((plugin, status));
        } else {
            self.outcome = Outcome::Failed { stage: FailedAt::PreFilter, plugin, status };
        }
    }

    /// Whether PostFilter should run: the cluster has nodes, no plugin failed, and no node is feasible.
    pub fn needs_post_filter(&self) -> bool {
        let failed = matches!(self.outcome, Outcome::Failed { .. });
        self.total_nodes > 0 && !failed && self.feasible.is_empty()
    }

    /// The chosen node's name.
    #[must_use]
    pub fn node(&self) -> Option<&Arc<str>> {
        match &self.outcome {
            Outcome::Node(name) => Some(name),
            _ => None,
        }
    }

    /// The plugins that rejected the pod, deduplicated; events relevant to none of them need not requeue it.
    #[doc(alias = "UnschedulablePlugins")]
    #[must_use]
    pub fn rejected_by(&self) -> Vec<&'static str> {
        let filter_plugins = self.refused.iter().map(|refused| refused.plugin);
        let mut plugins: Vec<_> = filter_plugins.chain(self.narrowed_by.iter().copied()).collect();
        if let Some((plugin, _)) = self.refused_pod {
            plugins.push(plugin);
        }

        plugins.sort_unstable();
        plugins.dedup();
        plugins
    }

    /// Why the pod is unschedulable, in upstream's wording: the number of nodes for each reason. For a pod that has a
    /// node, `fits on node NAME`.
    #[doc(alias = "FitError")]
    #[must_use]
    pub fn message(&self) -> String {
        match &self.outcome {
            Outcome::Node(node) => format!("fits on node {node}"),
            Outcome::Unschedulable => self.unschedulable_message(),
            Outcome::Failed { stage, plugin, status } => {
                let text = status.message();
                match stage {
                    FailedAt::Filter => format!("running {plugin:?} filter plugin: {text}"),
                    FailedAt::Profile | FailedAt::Extender => text,
                    stage => format!("running {stage:?} plugin {plugin:?}: {text}"),
                }
            }
        }
    }

    fn unschedulable_message(&self) -> String {
        if self.total_nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }

        let mut message = format!("0/{} nodes are available:", self.total_nodes);
        let cause = match &self.refused_pod {
            Some((_, status)) => status.message(),
            None => self.summarize_node_reasons(),
        };
        if !cause.is_empty() {
            message = format!("{message} {cause}.");
        }

        if !self.post_filter.is_empty() {
            let reasons: Vec<_> = self.post_filter.iter().map(Reason::to_string).collect();
            message = format!("{message} {}", reasons.join(", "));
        }
        message
    }

    /// Formats the number of nodes that were rejected for each reason.
    fn summarize_node_reasons(&self) -> String {
        let reasons =
            self.refused.iter().flat_map(|refused| refused.status.reasons()).map(|reason| (reason, 1));
        if self.narrowed_by.is_empty() {
            return count_reasons(reasons);
        }

        // The nodes that PreFilter ruled out were never tried, so they have no reason of their own.
        let ruled_out = self.total_nodes.saturating_sub(self.refused.len());
        let mut plugins = self.narrowed_by.clone();
        plugins.sort_unstable();
        let reason = Reason::from(format!("node(s) didn't satisfy plugin(s) [{}]", plugins.join(" ")));
        count_reasons(reasons.chain([(&reason, ruled_out)]))
    }
}

/// Formats the node count of each reason, sorted as text: `1 node(s) were unschedulable, 2 Insufficient cpu`.
pub(crate) fn count_reasons<'a>(reasons: impl Iterator<Item = (&'a Reason, usize)>) -> String {
    let mut counts: BTreeMap<&Reason, usize> = BTreeMap::new();
    for (reason, count) in reasons {
        *counts.entry(reason).or_default() += count;
    }

    let mut texts: Vec<_> = counts
        .iter()
        .filter(|(_, count)| **count > 0)
        .map(|(reason, count)| format!("{count} {reason}"))
        .collect();
    texts.sort_unstable();
    texts.join(", ")
}
