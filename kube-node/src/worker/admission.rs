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
    /// The pod was admitted earlier.
    Admitted,
    /// The pod is new and fits on the node.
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
    if pod.spec.is_none() || pod.metadata.deletion_timestamp.is_some() || is_pod_terminal(pod) {
        return PodAdmissionState::Admitted;
    }
    if let Some(rejection) = check_node_features(context, pod) {
        return PodAdmissionState::Rejected(rejection);
    }

    let has_started = pod.status.as_ref().is_some_and(|s| s.start_time.is_some());
    let fails_pods = context.config.shutdown_policy == ShutdownPolicy::Fail;
    if *context.shutting_down.borrow() && fails_pods && !has_started {
        let message = "Pod was rejected as the node is shutting down.";
        return PodAdmissionState::Rejected(PodRejection::new("NodeShutdown", message));
    }
    if is_static(pod) || has_started {
        return PodAdmissionState::Admitted;
    }

    check_fit(context, pod, &others()).map_or(PodAdmissionState::Fits, PodAdmissionState::Rejected)
}

/// Rejects a new pod that does not match this node, or whose CPUs, memory or devices cannot be allocated.
pub(super) async fn finish_admission(context: &PodWorkerContext, pod: &Pod) -> Option<PodRejection> {
    match check_node_match(context, pod).await {
        Some(rejection) => Some(rejection),
        None => Box::pin(context.container_manager.admit(pod)).await,
    }
}

/// Rejects a pod that does not fit alongside the node's other pods.
pub(crate) fn check_fit(
    context: &PodWorkerContext,
    pod: &Pod,
    others: &[CompressiblePod],
) -> Option<PodRejection> {
    // Pressure from volumes lasts, so a controller whose pods tolerate the taint would replace rejected ones forever.
    let [memory, disk, pids] = *context.pressures.borrow();
    let disk = disk && !context.local_volumes.may_cause_pressure();
    if let Some(message) = pressure::rejection_message(pod, [memory, disk, pids]) {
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

    let usage = |name, request_of: fn(&CachedPodFields) -> i64, capacity| {
        let used = others.iter().map(|other| request_of(other.summary())).fold(0, i64::saturating_add);
        ResourceUsage { name, requested: request_of(&pod), used, capacity }
    };
    let allocatable = context.container_manager.allocatable();
    let checks = [
        ("OutOfcpu", usage("cpu", |pod| pod.cpu_millis, allocatable.cpu_millis)),
        ("OutOfmemory", usage("memory", |pod| pod.memory_bytes, allocatable.memory_bytes)),
        ("OutOfpods", usage("pods", |_| 1, context.config.max_pods.into())),
    ];
    checks.iter().find(|(_, usage)| usage.is_exceeded()).map(|(reason, usage)| usage.rejection(reason))
}

/// Returns why a running pod's resize does not fit alongside the other pods, now or ever.
pub(crate) fn check_resize(
    context: &PodWorkerContext,
    pod: &Pod,
    others: &[CompressiblePod],
) -> Option<PendingResize> {
    let allocatable = context.container_manager.allocatable();
    let CachedPodFields { memory_bytes, cpu_millis, .. } = CachedPodFields::new(pod);
    let checks =
        [("memory", memory_bytes, allocatable.memory_bytes), ("cpu", cpu_millis, allocatable.cpu_millis)];
    if let Some((name, requested, all)) = checks.into_iter().find(|(_, requested, all)| requested > all) {
        let message =
            format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {all}");
        return Some(PendingResize { reason: PendingResizeReason::Infeasible, message });
    }

    let PodRejection { message, .. } = check_fit(context, pod, others)?;
    Some(PendingResize { reason: PendingResizeReason::Deferred, message })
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

    let spec = pod.spec.as_ref()?;
    let labels = if depends_on_node_labels(spec) { node_labels(context).await } else { BTreeMap::new() };
    let message = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
    (!matches_node(spec, &context.config.node_name, &labels))
        .then(|| PodRejection::new("NodeAffinity", message))
}

/// Reads the Node's labels from the API server, because cached ones may be stale. If it does not respond,
/// returns those that the Node was registered with.
async fn node_labels(context: &PodWorkerContext) -> BTreeMap<String, String> {
    match Api::<Node>::all(context.client.clone()).get_metadata(&context.config.node_name).await {
        Ok(node) => node.metadata.labels.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "failed to get the node's labels");
            crate::node::labels(&context.config)
        }
    }
}
