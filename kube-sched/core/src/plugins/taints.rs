//! The `TaintToleration` plugin, which keeps pods off nodes whose taints they do not tolerate.

use k8s_openapi::api::core::v1::{Taint, Toleration};

use crate::framework::{
    ClusterEvent, Cycle, EventKind, Filter, Hint, NodeFilter, NodeScore, Plugin, QueueingHints, Reason,
    ResultDependencies, Score, Status, normalize,
};
use crate::pod::PodInfo;
use crate::selector::tolerated;
use crate::snapshot::{NodeId, NodeView, Snapshot};

/// Rejects nodes with untolerated `NoSchedule` and `NoExecute` taints; prefers those with fewer untolerated `PreferNoSchedule` ones.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaintToleration;

impl Plugin for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    crate::takes_part!(Filter, Score, QueueingHints);
}

/// Returns the first `NoSchedule` or `NoExecute` taint that the tolerations do not cover.
pub(super) fn find_untolerated_taint<'a>(
    tolerations: &[Toleration],
    taints: &'a [Taint],
) -> Option<&'a Taint> {
    taints.iter().find(|taint| {
        matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute") && !tolerated(tolerations, taint)
    })
}

fn check_taints(tolerations: &[Toleration], taints: &[Taint]) -> Result<(), Status> {
    let Some(taint) = find_untolerated_taint(tolerations, taints) else { return Ok(()) };
    let text = match taint.value.as_deref() {
        None | Some("") => taint.key.clone(),
        Some(value) => format!("{}={value}", taint.key),
    };
    Err(Status::unresolvable(Reason::UntoleratedTaint(text.into())))
}

/// Filters nodes by taints, caching the result for each distinct list of node taints; clusters have few such lists.
struct TaintFilter<'a> {
    tolerations: &'a [Toleration],
    by_set: Vec<Option<Result<(), Status>>>,
}

impl Filter for TaintToleration {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let by_set = vec![None; cycle.snapshot.taint_set_bound()];
        Some(Box::new(TaintFilter { tolerations: cycle.pod.tolerations(), by_set }))
    }
}

impl NodeFilter for TaintFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        match self.by_set.get_mut(node.taint_set() as usize) {
            Some(verdict) => {
                verdict.get_or_insert_with(|| check_taints(self.tolerations, node.taints())).clone()
            }
            None => check_taints(self.tolerations, node.taints()),
        }
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

struct TaintScorer<'a> {
    snapshot: &'a Snapshot,
    /// The number of untolerated `PreferNoSchedule` taints in each distinct list of node taints.
    by_set: Vec<i64>,
}

impl Score for TaintToleration {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let tolerations: Vec<_> = cycle
            .pod
            .tolerations()
            .iter()
            .filter(|toleration| matches!(toleration.effect.as_deref(), None | Some("" | "PreferNoSchedule")))
            .cloned()
            .collect();
        let by_set = cycle.snapshot.taint_sets().map(|taints| {
            let untolerated = taints
                .iter()
                .filter(|taint| taint.effect == "PreferNoSchedule" && !tolerated(&tolerations, taint));
            i64::try_from(untolerated.count()).unwrap_or(i64::MAX)
        });
        Some(Box::new(TaintScorer { snapshot: cycle.snapshot, by_set: by_set.collect() }))
    }
}

impl NodeScore for TaintScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            let set = self.snapshot.view(*node).taint_set() as usize;
            *score = self.by_set.get(set).copied().unwrap_or_default();
        }
    }

    fn normalize(&mut self, scores: &mut [i64]) {
        normalize(scores, true);
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

impl QueueingHints for TaintToleration {
    fn events(&self) -> &'static [EventKind] {
        &[EventKind::NodeAdded, EventKind::NodeUpdated, EventKind::PodUpdated, EventKind::Unknown]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::NodeAdded(node) => {
                find_untolerated_taint(pod.tolerations(), &node.taints).is_none()
            }
            ClusterEvent::NodeUpdated { old, new } => {
                find_untolerated_taint(pod.tolerations(), &old.taints).is_some()
                    && find_untolerated_taint(pod.tolerations(), &new.taints).is_none()
            }
            ClusterEvent::PodUpdated { old, new } => {
                new.uid == pod.uid && old.tolerations() != new.tolerations()
            }
            ClusterEvent::Unknown => true,
            _ => false,
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}
