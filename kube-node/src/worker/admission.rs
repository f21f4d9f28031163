//! Pod admission: whether this node can run a pod.
//!
//! The dispatcher runs [`admit`] before it spawns a pod's worker. The worker then runs [`finish_admission`],
//! which has the checks that need I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use kube_node_host::kernel::{self, KernelVersion};

use super::PodWorkerContext;
use crate::{
    ShutdownPolicy,
    config::PodFilesMode,
    pod::{
        apparmor, isolation,
        mirror::is_static,
        node_affinity::{depends_on_node_labels, matches_node},
        phase::is_pod_terminal,
        ports, pressure,
        resize::{PendingResize, PendingResizeReason},
        security::has_strict_groups,
        stored::{CachedPodFields, CompressiblePod},
        sysctl,
        termination::{PodRejection, ResourceUsage, TerminationReason},
    },
};

/// The admission state of a pod when its worker starts.
#[derive(Debug, Clone)]
pub(crate) enum PodAdmissionState {
    /// The pod was admitted earlier, or needs no further checks.
    Admitted,
    /// The pod is new and fits on the node. Its worker has to finish the admission.
    Fits,
    Rejected(PodRejection),
}

/// Checks every pod for forbidden settings, and a pod that has not run on this node before for whether it fits
/// beside the `others`.
pub(crate) fn admit(
    context: &PodWorkerContext,
    pod: &Pod,
    others: impl FnOnce() -> Vec<CompressiblePod>,
) -> PodAdmissionState {
    // The worker of such a pod only cleans up.
    if pod.spec.is_none() || pod.metadata.deletion_timestamp.is_some() || is_pod_terminal(pod) {
        return PodAdmissionState::Admitted;
    }
    if let Some(rejection) = check_node_features(context, pod) {
        return PodAdmissionState::Rejected(rejection);
    }
    if has_started(pod) {
        return PodAdmissionState::Admitted;
    }

    // With the policy `Suspend`, the pod is admitted and stays suspended instead.
    if *context.shutting_down.borrow() && context.config.shutdown_policy == ShutdownPolicy::Fail {
        let message = "Pod was rejected as the node is shutting down.";
        return PodAdmissionState::Rejected(PodRejection::new("NodeShutdown", message));
    }
    if is_static(pod) {
        return PodAdmissionState::Admitted;
    }

    match check_fit(context, pod, &others()) {
        Some(rejection) => PodAdmissionState::Rejected(rejection),
        None => PodAdmissionState::Fits,
    }
}

/// Returns whether a pod has a `startTime`, which shows that a kubelet has already admitted it.
pub(crate) fn has_started(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.start_time.is_some())
}

/// Rejects a new pod that does not match this node, or whose CPUs, memory or devices cannot be allocated.
pub(super) async fn finish_admission(context: &PodWorkerContext, pod: &Pod) -> Option<PodRejection> {
    if let Some(rejection) = check_node_match(context, pod).await {
        return Some(rejection);
    }
    Box::pin(context.container_manager.admit(pod)).await
}

/// Rejects a pod that does not fit alongside the node's other pods.
pub(crate) fn check_fit(
    context: &PodWorkerContext,
    pod: &Pod,
    others: &[CompressiblePod],
) -> Option<PodRejection> {
    // Pressure from volumes lasts, so a controller whose pods tolerate the taint would replace rejected ones forever.
    let mut node_pressure = *context.pressures.borrow();
    if node_pressure.disk && context.local_volumes.may_cause_pressure() {
        node_pressure.disk = false;
    }
    if let Some(message) = pressure::rejection_message(pod, node_pressure) {
        return Some(PodRejection { reason: TerminationReason::Evicted, message });
    }
    if let Some(rejection) = context.container_manager.check_huge_pages(pod, others) {
        return Some(rejection);
    }

    let pod = CachedPodFields::new(pod);
    if others.iter().any(|other| ports::has_conflict(&pod.ports, &other.summary().ports)) {
        let message =
            "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
        return Some(PodRejection::new("NodePorts", message));
    }
    check_requests(context, &pod, others)
}

/// Returns why a running pod's resize does not fit alongside the other pods, now or ever.
pub(crate) fn check_resize(
    context: &PodWorkerContext,
    pod: &Pod,
    others: &[CompressiblePod],
) -> Option<PendingResize> {
    // A resize that would not fit on an empty node is infeasible. Any other may fit later.
    let allocatable = context.container_manager.allocatable();
    let CachedPodFields { memory_bytes, cpu_millis, .. } = CachedPodFields::new(pod);
    if memory_bytes > allocatable.memory_bytes {
        return Some(exceeds_capacity("memory", memory_bytes, allocatable.memory_bytes));
    }
    if cpu_millis > allocatable.cpu_millis {
        return Some(exceeds_capacity("cpu", cpu_millis, allocatable.cpu_millis));
    }

    let rejection = check_fit(context, pod, others)?;
    Some(PendingResize { reason: PendingResizeReason::Deferred, message: rejection.message })
}

fn exceeds_capacity(resource: &str, requested: i64, capacity: i64) -> PendingResize {
    let message =
        format!("Node didn't have enough capacity: {resource}, requested: {requested}, capacity: {capacity}");
    PendingResize { reason: PendingResizeReason::Infeasible, message }
}

/// Rejects a pod for which the other pods leave too little CPU or memory, or no place within `maxPods`.
fn check_requests(
    context: &PodWorkerContext,
    pod: &CachedPodFields,
    others: &[CompressiblePod],
) -> Option<PodRejection> {
    let allocatable = context.container_manager.allocatable();

    let cpu = ResourceUsage {
        name: "cpu",
        requested: pod.cpu_millis,
        used: total_request(others, |other| other.cpu_millis),
        capacity: allocatable.cpu_millis,
    };
    if cpu.is_exceeded() {
        return Some(cpu.rejection("OutOfcpu"));
    }

    let memory = ResourceUsage {
        name: "memory",
        requested: pod.memory_bytes,
        used: total_request(others, |other| other.memory_bytes),
        capacity: allocatable.memory_bytes,
    };
    if memory.is_exceeded() {
        return Some(memory.rejection("OutOfmemory"));
    }

    let pods = ResourceUsage {
        name: "pods",
        requested: 1,
        used: i64::try_from(others.len()).unwrap_or(i64::MAX),
        capacity: context.config.max_pods.into(),
    };
    if pods.is_exceeded() {
        return Some(pods.rejection("OutOfpods"));
    }
    None
}

fn total_request(pods: &[CompressiblePod], request_of: impl Fn(&CachedPodFields) -> i64) -> i64 {
    pods.iter().map(|pod| request_of(pod.summary())).fold(0, i64::saturating_add)
}

/// Rejects a pod that needs an OS, sysctl or AppArmor profile that this node does not offer.
fn check_node_features(context: &PodWorkerContext, pod: &Pod) -> Option<PodRejection> {
    let config = &context.config;
    if let Some(rejection) = isolation::os_rejection(pod) {
        return Some(rejection);
    }
    if let Some(message) =
        sysctl::rejection_message(pod, &config.allowed_unsafe_sysctls, KernelVersion::running())
    {
        return Some(PodRejection::new(sysctl::FORBIDDEN_REASON, message));
    }

    // The host's features do not matter for simulated pods.
    let has_apparmor = config.files == PodFilesMode::Skip || kernel::has_apparmor();
    let message = apparmor::rejection_message(pod, has_apparmor)?;
    Some(PodRejection::new(apparmor::REJECTION_REASON, message))
}

/// Rejects a pod whose node affinity, node selector or `supplementalGroupsPolicy` this node does not satisfy.
async fn check_node_match(context: &PodWorkerContext, pod: &Pod) -> Option<PodRejection> {
    // If the runtime does not respond now, its support for `supplementalGroupsPolicy` is checked again
    // before each container starts.
    if has_strict_groups(pod)
        && let Ok(capabilities) = context.runtime.capabilities("").await
        && let Some(rejection) = isolation::groups_policy_rejection(pod, &capabilities)
    {
        return Some(rejection);
    }

    // The labels cost a request, which most pods do not need.
    let spec = pod.spec.as_ref()?;
    let labels = if depends_on_node_labels(spec) { node_labels(context).await } else { BTreeMap::new() };
    if matches_node(spec, &context.config.node_name, &labels) {
        return None;
    }
    let message = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
    Some(PodRejection::new("NodeAffinity", message))
}

/// Reads the Node's labels from the API server, because cached ones may be stale. If it does not respond,
/// returns those that the Node was registered with.
async fn node_labels(context: &PodWorkerContext) -> BTreeMap<String, String> {
    match Api::<Node>::all(context.client.clone()).get_metadata(&context.config.node_name).await {
        Ok(node) => node.metadata.labels.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "failed to get the node's labels, using the configured ones");
            crate::node::labels(&context.config)
        }
    }
}
