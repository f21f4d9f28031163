//! Ranks pods for deletion when a ReplicaSet or a Job scales down.
//!
//! The sort keys derive `Ord`, so the order of their fields is the order of the criteria. The pod with the smallest
//! key is deleted first.

use crate::objects::metadata::annotation;
use crate::objects::pods::{self, Pod};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerStatus;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Returns the `count` pods of a ReplicaSet to delete first.
pub(super) fn select_pods_to_delete(
    mut pods: Vec<Arc<Pod>>,
    pods_per_node: &HashMap<String, usize>,
    count: usize,
    now: Timestamp,
) -> Vec<Arc<Pod>> {
    pods.sort_by_cached_key(|pod| ReplicaRank::new(pod, pods_per_node, now));
    pods.truncate(count);
    pods
}

/// Sorts a Job's pods so that those that have done the least work come first.
pub(crate) fn sort_by_work_done(pods: &mut [Arc<Pod>]) {
    pods.sort_by_cached_key(|pod| JobPodRank::new(pod));
}

/// Returns the statuses of a pod's restartable init containers.
pub(crate) fn sidecar_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let statuses = pod.status.as_ref().and_then(|status| status.init_container_statuses.as_deref());
    statuses.unwrap_or_default().iter().filter(move |status| is_sidecar(pod, &status.name))
}

fn is_sidecar(pod: &Pod, name: &str) -> bool {
    let init_containers = pod.spec.as_ref().and_then(|spec| spec.init_containers.as_deref());
    init_containers
        .unwrap_or_default()
        .iter()
        .any(|container| container.name == name && container.restart_policy.as_deref() == Some("Always"))
}

/// The sort key for the pods of a ReplicaSet.
///
/// Ages are compared on a base-2 logarithmic scale and then by UID, so that a scale-down does not always
/// delete the newest pods, which may all be in one zone.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaRank {
    progress: PodProgress,
    deletion_cost: i32,
    /// The number of related pods on the pod's node.
    colocated_pods: Reverse<usize>,
    log2_ready_age: Option<u32>,
    restarts: Reverse<MaxRestarts>,
    log2_age: Option<u32>,
    uid: String,
}

impl ReplicaRank {
    fn new(pod: &Pod, pods_per_node: &HashMap<String, usize>, now: Timestamp) -> Self {
        // An invalid cost counts as the default of 0.
        let deletion_cost = annotation(&pod.metadata, DELETION_COST).and_then(|cost| cost.parse().ok());

        // Unbound pods are all counted under the empty name, but share no node.
        let node = pods::node_name(pod);
        let colocated_pods = if node.is_empty() { 0 } else { pods_per_node.get(node).copied().unwrap_or(0) };

        Self {
            progress: PodProgress::new(pod),
            deletion_cost: deletion_cost.unwrap_or(0),
            colocated_pods: Reverse(colocated_pods),
            log2_ready_age: pods::ready_since(pod).map(|since| log2_age(since, now)),
            restarts: Reverse(MaxRestarts::new(pod)),
            log2_age: pod.metadata.creation_timestamp.as_ref().map(|created| log2_age(created.0, now)),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
        }
    }
}

/// Returns the base-2 logarithm of an age in nanoseconds, or 0 if `since` has not passed.
fn log2_age(since: Timestamp, now: Timestamp) -> u32 {
    now.duration_since(since).as_nanos().checked_ilog2().unwrap_or(0)
}

/// The sort key for the pods of a Job. Unlike [`ReplicaRank`], it compares exact times and ignores the deletion cost.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct JobPodRank {
    progress: PodProgress,
    ready_since: Option<Reverse<Timestamp>>,
    restarts: Reverse<MaxRestarts>,
    created: Option<Reverse<Timestamp>>,
    uid: Option<String>,
}

impl JobPodRank {
    fn new(pod: &Pod) -> Self {
        Self {
            progress: PodProgress::new(pod),
            ready_since: pods::ready_since(pod).map(Reverse),
            restarts: Reverse(MaxRestarts::new(pod)),
            created: pod.metadata.creation_timestamp.as_ref().map(|time| Reverse(time.0)),
            uid: pod.metadata.uid.clone(),
        }
    }
}

/// How far a pod has come in starting.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PodProgress {
    is_bound: bool,
    phase: PhaseRank,
    is_ready: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PhaseRank {
    Pending,
    Unknown,
    Running,
}

impl PodProgress {
    fn new(pod: &Pod) -> Self {
        let phase = match pods::phase(pod) {
            "Running" => PhaseRank::Running,
            "Unknown" => PhaseRank::Unknown,
            _ => PhaseRank::Pending,
        };
        Self { is_bound: !pods::node_name(pod).is_empty(), phase, is_ready: pods::is_ready(pod) }
    }
}

/// The highest restart count among a pod's regular containers, and among its sidecars.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MaxRestarts {
    regular: i32,
    sidecars: i32,
}

impl MaxRestarts {
    fn new(pod: &Pod) -> Self {
        let statuses = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
        let regular = statuses.unwrap_or_default().iter().map(|status| status.restart_count).max();
        let sidecars = sidecar_statuses(pod).map(|status| status.restart_count).max();
        Self { regular: regular.unwrap_or(0), sidecars: sidecars.unwrap_or(0) }
    }
}
