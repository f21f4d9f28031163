//! Ranks pods for deletion when a ReplicaSet or a Job scales down.

use crate::objects::pods::{self, Pod};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerStatus;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The sort key for pod deletion. The pod with the smallest key is deleted first.
///
/// Ages are compared on a base-2 logarithmic scale and then by UID, so that a scale-down does not always
/// delete the newest pods, which may all be in one zone.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PodDeletionRank {
    progress: PodProgress,
    deletion_cost: i64,
    colocated_pods: Reverse<usize>,
    ready_age: Option<Log2Age>,
    restarts: Reverse<MaxRestarts>,
    age: Option<Log2Age>,
    uid: String,
}

/// How far a pod has come in starting.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PodProgress {
    bound: bool,
    phase: u8,
    ready: bool,
}

impl PodProgress {
    fn of(pod: &Pod) -> Self {
        let phase = match pods::phase(pod) {
            "Running" => 2,
            "Unknown" => 1,
            _ => 0,
        };
        Self { bound: !pods::node_name(pod).is_empty(), phase, ready: pods::is_ready(pod) }
    }
}

/// Returns the statuses of a pod's restartable init containers.
pub(crate) fn sidecar_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let statuses = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    statuses.filter(|status| {
        let mut containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        containers.any(|init| init.name == status.name && init.restart_policy.as_deref() == Some("Always"))
    })
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MaxRestarts {
    regular: i32,
    sidecars: i32,
}

/// Returns the highest restart count of a pod's regular containers, and of its sidecars.
fn max_restarts(pod: &Pod) -> MaxRestarts {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let regular = statuses.map(|status| status.restart_count).max();
    let sidecars = sidecar_statuses(pod).map(|status| status.restart_count).max();
    MaxRestarts { regular: regular.unwrap_or(0), sidecars: sidecars.unwrap_or(0) }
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
    PodDeletionRank {
        progress: PodProgress::of(pod),
        deletion_cost: cost.unwrap_or(0).into(),
        colocated_pods: Reverse(if node.is_empty() {
            0
        } else {
            pods_per_node.get(node).copied().unwrap_or(0)
        }),
        ready_age: log2_age(pods::ready_since(pod), now),
        restarts: Reverse(max_restarts(pod)),
        age: log2_age(pod.metadata.creation_timestamp.as_ref().map(|time| time.0), now),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
    }
}

/// Returns the `count` pods to delete first.
pub(super) fn select_pods_to_delete(
    mut pods: Vec<Arc<Pod>>,
    pods_per_node: &HashMap<String, usize>,
    count: usize,
    now: Timestamp,
) -> Vec<Arc<Pod>> {
    pods.sort_by_cached_key(|pod| deletion_rank(pod, pods_per_node, now));
    pods.truncate(count);
    pods
}

/// Sorts a Job's pods so that those that have done the least work come first.
pub(crate) fn sort_by_work_done(pods: &mut [Arc<Pod>]) {
    pods.sort_by_cached_key(|pod| {
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| Reverse(time.0));
        let ready = pods::ready_since(pod).map(Reverse);
        (PodProgress::of(pod), ready, Reverse(max_restarts(pod)), created, pod.metadata.uid.clone())
    });
}
