//! Extension points that rank feasible nodes.

use super::{Cycle, ResultDependencies};
use crate::snapshot::NodeId;

/// The maximum score that a plugin can give a node.
pub const MAX_NODE_SCORE: i64 = 100;

/// The Score extension point: ranks feasible nodes.
///
/// This plugin prefers nodes with the label `spot`:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::framework::{Cycle, MAX_NODE_SCORE, NodeScore, Plugin, Profile, Score};
/// use kube_sched::snapshot::LabelKey;
/// use kube_sched::testing::{node, pod};
/// use kube_sched::{NodeId, Simulation, Snapshot};
///
/// #[derive(Debug)]
/// struct PreferSpot;
///
/// impl Plugin for PreferSpot {
///     fn name(&self) -> &'static str { "PreferSpot" }
///     kube_sched::takes_part!(Score);
/// }
///
/// impl Score for PreferSpot {
///     fn compile<'a>(&'a self, cycle: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
///         let key = cycle.snapshot.label_key("spot")?;
///         Some(Box::new(HasLabel { snapshot: cycle.snapshot, key }))
///     }
/// }
///
/// struct HasLabel<'a> {
///     snapshot: &'a Snapshot,
///     key: LabelKey,
/// }
///
/// impl NodeScore for HasLabel<'_> {
///     fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
///         for (id, score) in nodes.iter().zip(scores) {
///             let has_label = self.snapshot.view(*id).label(self.key).is_some();
///             *score = if has_label { MAX_NODE_SCORE } else { 0 };
///         }
///     }
/// }
///
/// let profile = Profile::default().with(Arc::new(PreferSpot), 5);
/// let mut cluster = Simulation::default().with_profiles(&[profile]);
/// cluster.add_node(node("regular", json!({})));
/// cluster.add_node(node("cheap", json!({"metadata": {"labels": {"spot": "true"}}})));
/// for name in ["web-1", "web-2"] {
///     assert_eq!(cluster.place(&pod(name, json!({}))).node.as_deref(), Some("cheap"));
/// }
/// ```
#[doc(alias = "ScorePlugin")]
pub trait Score {
    /// Precomputes a node scorer from the pod's preferences, once per cycle; `None` skips the plugin for this pod.
    #[doc(alias = "PreScore")]
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>>;
}

/// A pod's preferences, compiled for scoring nodes.
///
/// [`Score`] shows a whole plugin. This scorer counts pods, and normalizes the counts so that the fewest win:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::framework::NodeScore;
/// use kube_sched::testing::{node, pod};
/// use kube_sched::{NodeId, Snapshot};
///
/// struct FewestPods<'a>(&'a Snapshot);
///
/// impl NodeScore for FewestPods<'_> {
///     fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
///         for (id, score) in nodes.iter().zip(scores) {
///             *score = self.0.view(*id).pods().len() as i64;
///         }
///     }
///
///     fn normalize(&mut self, scores: &mut [i64]) {
///         kube_sched::framework::normalize(scores, true);
///     }
/// }
///
/// let mut snapshot = Snapshot::new();
/// let nodes = ["busy", "idle"].map(|name| snapshot.upsert_node(Arc::new(node(name, json!({})))));
/// snapshot.upsert_pod(Arc::new(pod("web", json!({"spec": {"nodeName": "busy"}}))));
///
/// let mut scorer = FewestPods(&snapshot);
/// let mut scores = [0; 2];
/// scorer.score(&nodes, &mut scores);
/// scorer.normalize(&mut scores);
/// assert_eq!(scores, [0, 100]);
/// ```
pub trait NodeScore {
    /// Writes the raw score of each node in `nodes` to the same index of `scores`; both have the same length.
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]);

    /// Normalizes raw scores to 0..=[`MAX_NODE_SCORE`]; the default leaves them as they are. A score outside that
    /// range fails the cycle.
    #[doc(alias = "NormalizeScore")]
    fn normalize(&mut self, scores: &mut [i64]) {
        let _ = scores;
    }

    /// Returns whether a raw score depends only on the node or on the whole cluster, which decides whether it
    /// is cached. The safe default is the whole cluster.
    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Cluster
    }
}

/// Scales scores linearly so that the largest becomes [`MAX_NODE_SCORE`]; `reverse` inverts the order.
#[doc(alias = "DefaultNormalizeScore")]
pub fn normalize(scores: &mut [i64], reverse: bool) {
    let highest = scores.iter().copied().max().unwrap_or_default();
    for score in scores {
        let scaled = if highest == 0 { 0 } else { MAX_NODE_SCORE * *score / highest };
        *score = if reverse { MAX_NODE_SCORE - scaled } else { scaled };
    }
}
