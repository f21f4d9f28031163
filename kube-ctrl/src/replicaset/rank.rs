//! Ranks pods for deletion when a ReplicaSet scales down.

use crate::pods::{self, Pod};
use jiff::Timestamp;
use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;
use std::sync::Arc;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The sort key for pod deletion. The pod with the smallest key is deleted first.
///
/// Ages are compared on a base-2 logarithmic scale and then by UID, so that a scale-down does not always
/// delete the newest pods, which may all be in one zone.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PodDeletionRank {
    bound: bool,
    phase: u8,
    ready: bool,
    deletion_cost: i64,
    colocated_pods: Reverse<usize>,
    ready_age: Option<Log2Age>,
    restarts: Reverse<i32>,
    age: Option<Log2Age>,
    uid: String,
}

/// The base-2 logarithm of an age in nanoseconds, so younger pods sort first.
type Log2Age = u32;

fn log2_age(since: Option<Timestamp>, now: Timestamp) -> Option<Log2Age> {
    let nanoseconds = now.duration_since(since?).as_nanos();
    Some(u128::try_from(nanoseconds).ok().and_then(u128::checked_ilog2).unwrap_or(0))
}

fn deletion_rank(pod: &Pod, pods_per_node: &HashMap<String, usize>, now: Timestamp) -> PodDeletionRank {
    let node = pods::node_name(pod);
    let annotations = pod.metadata.annotations.as_ref();
    let cost = annotations.and_then(|annotations| annotations.get(DELETION_COST)?.parse::<i32>().ok());
    let statuses = pod.status.iter().flat_map(|status| {
        status.container_statuses.iter().flatten().chain(status.init_container_statuses.iter().flatten())
    });
    PodDeletionRank {
        bound: !node.is_empty(),
        phase: match pods::phase(pod) {
            "Running" => 2,
            "Unknown" => 1,
            _ => 0,
        },
        ready: pods::is_ready(pod),
        deletion_cost: cost.unwrap_or(0).into(),
        colocated_pods: Reverse(if node.is_empty() {
            0
        } else {
            pods_per_node.get(node).copied().unwrap_or(0)
        }),
        ready_age: log2_age(pods::ready_since(pod), now),
        restarts: Reverse(statuses.map(|status| status.restart_count).max().unwrap_or(0)),
        age: log2_age(pod.metadata.creation_timestamp.as_ref().map(|time| time.0), now),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
    }
}

/// Returns the `count` pods to delete first.
pub(crate) fn select_pods_to_delete(
    pods: Vec<Arc<Pod>>,
    pods_per_node: &HashMap<String, usize>,
    count: usize,
    now: Timestamp,
) -> Vec<Arc<Pod>> {
    let mut ranked: Vec<(PodDeletionRank, Arc<Pod>)> =
        pods.into_iter().map(|pod| (deletion_rank(&pod, pods_per_node, now), pod)).collect();
    ranked.sort_by(|(a, _), (b, _)| -> Ordering { a.cmp(b) });
    ranked.into_iter().take(count).map(|(_, pod)| pod).collect()
}
