//! Queueing hints for pods that `InterPodAffinity` rejected.

use super::InterPodAffinity;
use crate::framework::{ClusterEvent, Hint, QueueingHints};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::terms::PodQuery;

/// Whether an affinity term's selectors may match a pod. Events do not carry namespace labels, so namespace
/// selectors are assumed to match.
fn may_select(query: &PodQuery, pod: &PodInfo) -> bool {
    query.terms.iter().all(|term| {
        if term.namespace_query.is_some() {
            term.labels.as_ref().is_some_and(|labels| labels.matches(pod.labels()))
        } else {
            term.matches(pod.namespace(), pod.labels(), || None)
        }
    })
}

fn matches_affinity(pod: &PodInfo, other: &PodInfo) -> bool {
    let query = pod.terms().and_then(|terms| terms.affinity_query.as_ref());
    query.is_some_and(|query| may_select(query, other))
}

/// Whether a required anti-affinity term of either pod may match the other.
fn matches_anti_affinity(pod: &PodInfo, other: &PodInfo) -> bool {
    may_avoid(pod, other) || may_avoid(other, pod)
}

fn may_avoid(pod: &PodInfo, other: &PodInfo) -> bool {
    pod.terms().is_some_and(|terms| terms.anti_affinity.iter().any(|term| may_select(&term.query, other)))
}

fn has_topology_keys(pod: &PodInfo, node: &NodeInfo) -> bool {
    pod.terms()
        .is_none_or(|terms| terms.affinity.iter().all(|term| node.labels.contains_key(&*term.topology)))
}

impl QueueingHints for InterPodAffinity {
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::PodPlaced(other) => matches_affinity(pod, other),
            ClusterEvent::PodRemoved(other) => matches_anti_affinity(pod, other),
            ClusterEvent::PlacedPodUpdated { old, new } => {
                (!matches_affinity(pod, old) && matches_affinity(pod, new))
                    || (matches_anti_affinity(pod, old) && !matches_anti_affinity(pod, new))
            }
            ClusterEvent::NodeAdded(node) => has_topology_keys(pod, node),
            // The topology keys of other pods' anti-affinity terms are unknown here, so any label change counts.
            ClusterEvent::NodeUpdated { old, new } => has_topology_keys(pod, new) && old.labels != new.labels,
            ClusterEvent::PodUpdated { old, new } => {
                new.uid == pod.uid && (old.labels() != new.labels() || old.terms() != new.terms())
            }
            ClusterEvent::Unknown => true,
            _ => false,
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}
