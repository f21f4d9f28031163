//! Finds the differences between two schedulers' decisions.

use std::fmt::Debug;

use super::outcome::SchedulingOutcome;
use super::prediction::SchedulingPrediction;

/// Both schedulers' outcomes for a pod, and the decision that the `kube-sched` library predicts.
#[derive(Debug)]
pub(super) struct SchedulingOutcomePair<'a> {
    pub(super) peer: &'a SchedulingOutcome,
    pub(super) ours: &'a SchedulingOutcome,
    pub(super) prediction: &'a SchedulingPrediction,
    /// The plugin scores that upstream's scheduler logged.
    pub(super) scores: std::collections::BTreeMap<(String, String), i64>,
}

impl SchedulingOutcomePair<'_> {
    /// Returns a description of each difference.
    pub(super) fn differences(&self) -> Vec<String> {
        let mut found = Vec::new();
        let peer = self.peer;
        let ours = self.ours;
        let mut differ = |what: &str, peer: &dyn Debug, ours: &dyn Debug| {
            found.push(format!("{what}\n    peer {peer:?}\n    ours {ours:?}"))
        };
        if self.was_bound_before_nomination() {
            return found;
        }
        if peer.node.is_some() != ours.node.is_some() {
            differ("bound", &(&peer.node, &peer.condition[2]), &(&ours.node, &ours.condition[2]));
            // The report includes the nodes predicted from a fresh snapshot of our cluster, to show which
            // scheduler acted on up-to-date state.
            found
                .push(format!("expected {:?} of {:?}", self.prediction.best_nodes, self.prediction.feasible));
            return found;
        }
        if peer.condition != ours.condition {
            differ("condition", &peer.condition, &ours.condition);
        }
        match (&peer.node, &ours.node) {
            (Some(node), Some(our_node)) => {
                for (label, node) in [("the peer's node", node), ("our node", our_node)] {
                    if !self.prediction.best_nodes.contains(node) {
                        differ(label, &node, &self.prediction.best_nodes);
                    }
                }
            }
            _ if peer.nominated.is_some() => {
                let has_event = |outcome: &SchedulingOutcome| {
                    outcome.events.iter().any(|event| event[3] == outcome.condition[2])
                };
                if !has_event(peer) || !has_event(ours) {
                    differ("events", &peer.events, &ours.events);
                }
            }
            _ if peer.condition[2] == ours.condition[2] && peer.events != ours.events => {
                differ("events", &peer.events, &ours.events)
            }
            _ => {}
        }
        found.extend(self.score_differences());
        found.extend(self.claim_difference());
        found.extend(self.preemption_differences());
        found
    }

    /// Whether our scheduler bound the preemptor before its `nominatedNodeName` was observed, because the
    /// victims were deleted immediately.
    fn was_bound_before_nomination(&self) -> bool {
        let is_candidate = |node: &String| {
            self.prediction.preemption_candidates.iter().any(|(candidate, _)| candidate == node)
        };
        self.peer.nominated.is_some() && self.ours.node.as_ref().is_some_and(is_candidate)
    }

    fn score_differences(&self) -> Vec<String> {
        let both = self.scores.keys().chain(self.prediction.scores.keys());
        let mut keys: Vec<_> = both
            .filter(|key| {
                self.scores.get(*key).copied().unwrap_or(0)
                    != self.prediction.scores.get(*key).copied().unwrap_or(0)
            })
            .collect();
        keys.sort_unstable();
        keys.dedup();
        // Skips the score comparison if there are no scores, as with a single feasible node, or if upstream's
        // scheduler did not bind the pod, since its retries log scores that the prediction lacks.
        if keys.is_empty() || self.peer.node.is_none() {
            return Vec::new();
        }
        let line = |key: &(String, String)| {
            format!(
                "{} {}: peer {:?}, ours {:?}",
                key.0,
                key.1,
                self.scores.get(key),
                self.prediction.scores.get(key)
            )
        };
        vec![format!("scores\n    {}", keys.iter().map(|key| line(key)).collect::<Vec<_>>().join("\n    "))]
    }

    /// Checks that both schedulers allocated the claims identically if they chose the same node.
    fn claim_difference(&self) -> Option<String> {
        let peer = self.peer;
        let ours = self.ours;
        (peer.node == ours.node && peer.claims != ours.claims)
            .then(|| format!("claims\n    peer {:?}\n    ours {:?}", peer.claims, ours.claims))
    }

    /// Compares the preemption results. Equally good candidates are interchangeable.
    fn preemption_differences(&self) -> Vec<String> {
        let peer = self.peer;
        let ours = self.ours;
        let mut found = Vec::new();
        if peer.nominated.is_some() != ours.nominated.is_some() {
            return vec![format!(
                "nominated\n    peer {:?} {:?}\n    ours {:?} {:?}",
                peer.nominated, peer.victims, ours.nominated, ours.victims
            )];
        }
        if peer.nominated == ours.nominated && peer.node_after_preemption != ours.node_after_preemption {
            found.push(format!(
                "bound after preemption\n    peer {:?} {:?}\n    ours {:?} {:?}",
                peer.node_after_preemption, peer.victims, ours.node_after_preemption, ours.victims
            ));
        }
        if peer.nominated == ours.nominated && peer.victims != ours.victims {
            found.push(format!("victims\n    peer {:?}\n    ours {:?}", peer.victims, ours.victims));
        }
        if peer.nominated != ours.nominated {
            found.push(format!(
                "nominated another node\n    peer {:?} {:?}\n    ours {:?} {:?}\n    ways {:?}",
                peer.nominated,
                peer.victims,
                ours.nominated,
                ours.victims,
                self.prediction.preemption_candidates
            ));
        }
        found
    }
}
