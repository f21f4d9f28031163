//! Queueing hints for pods that `PodTopologySpread` rejected.

use super::PodTopologySpread;
use crate::framework::{ClusterEvent, Hint, QueueingHints};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::terms::{SpreadConstraint, WhenUnsatisfiable};

fn hard_constraints(pod: &PodInfo) -> impl Iterator<Item = &SpreadConstraint> {
    let constraints = pod.terms().into_iter().flat_map(|terms| &terms.spread);
    constraints.filter(|constraint| constraint.when_unsatisfiable == WhenUnsatisfiable::DoNotSchedule)
}

/// Whether `other` may count towards one of the pod's `DoNotSchedule` constraints.
fn affects_spread(pod: &PodInfo, other: &PodInfo) -> bool {
    // Default constraints depend on Service selectors, which the event does not carry, so assume a match.
    if hard_constraints(pod).next().is_none() {
        return true;
    }
    hard_constraints(pod).any(|constraint| {
        constraint.query.terms.iter().all(|term| term.matches(other.namespace(), other.labels(), || None))
    })
}

fn has_topology_keys(pod: &PodInfo, node: &NodeInfo) -> bool {
    hard_constraints(pod).all(|constraint| node.labels.contains_key(&*constraint.topology))
}

impl QueueingHints for PodTopologySpread {
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::PodPlaced(other) | ClusterEvent::PodRemoved(other) => affects_spread(pod, other),
            ClusterEvent::PlacedPodUpdated { old, new } => {
                (old.labels() != new.labels() || old.is_terminating() != new.is_terminating())
                    && (affects_spread(pod, old) || affects_spread(pod, new))
            }
            ClusterEvent::NodeAdded(node) | ClusterEvent::NodeRemoved(node) => has_topology_keys(pod, node),
            ClusterEvent::NodeUpdated { old, new } => {
                (old.labels != new.labels || old.taints != new.taints)
                    && (has_topology_keys(pod, old) || has_topology_keys(pod, new))
            }
            ClusterEvent::PodUpdated { old, new } => {
                new.uid == pod.uid && (old.labels() != new.labels() || old.terms() != new.terms())
            }
            _ => matches!(event, ClusterEvent::Unknown),
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}
