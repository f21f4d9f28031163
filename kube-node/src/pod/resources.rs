//! Derives a pod's QoS class, cgroup settings and total resources from its requests and limits.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::core::v1::{Container, Pod, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use kube_api_values::totals::PodResourceTotal;

use super::{pressure::is_critical, quantity, spec::regular_containers};
use crate::seam::Resources;

/// The kernel's default CFS period, in microseconds.
pub(crate) const DEFAULT_CFS_PERIOD: u64 = 100_000;
/// The smallest CFS quota that the kernel accepts, in microseconds.
const MIN_CFS_QUOTA: i64 = 1000;

pub(crate) const SHARES_PER_CPU: u64 = 1024;
/// The range of CPU shares that the kernel accepts.
pub(crate) const MIN_CPU_SHARES: u64 = 2;
pub(crate) const MAX_CPU_SHARES: u64 = 262_144;

const GUARANTEED_OOM_SCORE_ADJ: i32 = -997;
const BEST_EFFORT_OOM_SCORE_ADJ: i32 = 1000;
/// The range of `oom_score_adj` for Burstable pods, which are killed after BestEffort and before Guaranteed ones.
const MIN_BURSTABLE_OOM_SCORE_ADJ: i32 = 3;
const MAX_BURSTABLE_OOM_SCORE_ADJ: i32 = 999;

/// A pod's `status.qosClass`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QosClass {
    Guaranteed,
    Burstable,
    BestEffort,
}

impl QosClass {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

/// Computes a pod's QoS class from its pod-level resources if it has any, otherwise from its containers'.
pub(crate) fn qos_class(pod: &Pod) -> QosClass {
    match spec_pod_resources(pod) {
        Some(pod_level) if has_amounts(pod_level) => qos_class_of([Some(pod_level)]),
        _ => qos_class_of(regular_containers(pod).map(|container| container.resources.as_ref())),
    }
}

fn has_amounts(resources: &ResourceRequirements) -> bool {
    resources.requests.as_ref().is_some_and(|requests| !requests.is_empty())
        || resources.limits.as_ref().is_some_and(|limits| !limits.is_empty())
}

fn qos_class_of<'a>(requirements: impl IntoIterator<Item = Option<&'a ResourceRequirements>>) -> QosClass {
    let mut has_any_amount = false;
    let mut is_guaranteed = true;
    for resources in requirements {
        for name in ["cpu", "memory"] {
            let limit = limit_of(resources, name).map_or(0, quantity::millis);
            let request = request_of(resources, name).map_or(limit, quantity::millis);
            has_any_amount |= limit > 0 || request > 0;
            is_guaranteed &= limit > 0 && limit == request;
        }
    }

    if !has_any_amount {
        QosClass::BestEffort
    } else if is_guaranteed {
        QosClass::Guaranteed
    } else {
        QosClass::Burstable
    }
}

/// Returns the path of the pod's cgroup below the cgroup root.
pub(crate) fn cgroup_parent(pod: &Pod) -> String {
    pod_cgroup_path(pod.metadata.uid.as_deref().unwrap_or_default(), qos_class(pod))
}

/// Returns the possible cgroup paths of a pod whose QoS class is unknown.
pub(crate) fn possible_cgroups(uid: &str) -> [String; 3] {
    [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort].map(|class| pod_cgroup_path(uid, class))
}

/// Returns the path, below the cgroup root, of the cgroup of a pod with this UID and QoS class.
pub(crate) fn pod_cgroup_path(uid: &str, class: QosClass) -> String {
    match class {
        QosClass::Guaranteed => format!("/kubepods/pod{uid}"),
        QosClass::Burstable => format!("/kubepods/burstable/pod{uid}"),
        QosClass::BestEffort => format!("/kubepods/besteffort/pod{uid}"),
    }
}

/// Converts millicores to cgroup CPU shares.
pub(crate) fn millicpu_to_shares(cpu_millis: i64) -> u64 {
    let shares = cpu_millis.saturating_mul(SHARES_PER_CPU.cast_signed()) / 1000;
    u64::try_from(shares).unwrap_or(0).clamp(MIN_CPU_SHARES, MAX_CPU_SHARES)
}

/// Converts millicores to a CFS quota per `period`, both in microseconds.
pub(crate) fn millicpu_to_quota(cpu_millis: i64, period: u64) -> i64 {
    (cpu_millis.saturating_mul(period.cast_signed()) / 1000).max(MIN_CFS_QUOTA)
}

/// Returns the CFS quota and period that enforce a CPU limit, in otherwise empty settings.
fn cfs_bandwidth(cpu_millis: Option<i64>, period: u64) -> Resources {
    let Some(millis) = cpu_millis else { return Resources::default() };
    Resources {
        cpu_quota: Some(millicpu_to_quota(millis, period)),
        cpu_period: Some(period),
        ..Resources::default()
    }
}

/// Recomputes the CFS quota in a container's settings for the node's CFS period. Without a `container`, the
/// settings are the pod's.
pub(crate) fn with_cfs_period(
    resources: Resources,
    pod: &Pod,
    container: Option<&Container>,
    period: Duration,
) -> Resources {
    let limit = match container {
        Some(container) => container_limit(pod, container, "cpu", quantity::millis),
        None => pod_limit(pod, "cpu", quantity::millis),
    };
    let period = u64::try_from(period.as_micros()).unwrap_or(DEFAULT_CFS_PERIOD);

    let Resources { cpu_quota, cpu_period, .. } = cfs_bandwidth(limit, period);
    Resources { cpu_quota, cpu_period, ..resources }
}

/// Computes a container's cgroup settings. `memory_capacity` is the node's memory in bytes.
pub(crate) fn container_resources(pod: &Pod, container: &Container, memory_capacity: i64) -> Resources {
    let resources = container.resources.as_ref();
    let cpu_limit = container_limit(pod, container, "cpu", quantity::millis);
    let cpu_request = request_of(resources, "cpu").map(quantity::millis).or(cpu_limit).unwrap_or(0);

    // The container's own limits come last, so that they override the pod-level ones.
    let limits = hugepage_limits(spec_pod_resources(pod)).chain(hugepage_limits(resources));

    Resources {
        cpu_shares: Some(millicpu_to_shares(cpu_request)),
        memory_limit: container_limit(pod, container, "memory", quantity::value),
        oom_score_adj: Some(oom_score_adj(pod, container, memory_capacity)),
        hugepage_limits: limits.collect(),
        ..cfs_bandwidth(cpu_limit, DEFAULT_CFS_PERIOD)
    }
}

/// Returns the limits for huge pages in bytes, by page size.
fn hugepage_limits(resources: Option<&ResourceRequirements>) -> impl Iterator<Item = (String, u64)> {
    let limits = resources.and_then(|resources| resources.limits.as_ref());
    limits.map_or_default(BTreeMap::iter).filter_map(|(name, limit)| {
        let page_size = name.strip_prefix("hugepages-")?;
        let bytes = u64::try_from(quantity::value(limit)).ok()?;
        Some((page_size.to_owned(), bytes))
    })
}

/// Returns a container's limit. A container without its own gets the pod-level one, so that applications that size
/// themselves by their cgroup see a limit.
fn container_limit(pod: &Pod, container: &Container, name: &str, read: fn(&Quantity) -> i64) -> Option<i64> {
    positive_limit(container.resources.as_ref(), name, read)
        .or_else(|| positive_limit(spec_pod_resources(pod), name, read))
}

/// Computes a container's `memory.high` in bytes: `factor` of the way from its memory request to its limit,
/// or to `allocatable` if it has no limit.
pub(crate) fn memory_high(pod: &Pod, container: &Container, allocatable: i64, factor: f64) -> Option<i64> {
    /// The smallest page size. A kernel with larger pages rounds the value further down.
    const PAGE_BYTES: i64 = 4096;

    if qos_class(pod) == QosClass::Guaranteed {
        return None;
    }

    let limit = container_limit(pod, container, "memory", quantity::value).unwrap_or(allocatable);
    let request = memory_request(container);
    let headroom = (limit.saturating_sub(request) as f64 * factor) as i64;
    let high = request.saturating_add(headroom) / PAGE_BYTES * PAGE_BYTES;
    (high > request).then_some(high)
}

/// Computes a container's `oom_score_adj`. `capacity` is the node's memory in bytes.
fn oom_score_adj(pod: &Pod, container: &Container, capacity: i64) -> i32 {
    let priority_class = pod.spec.as_ref().and_then(|spec| spec.priority_class_name.as_deref());
    if priority_class == Some("system-node-critical") && is_critical(pod) {
        return GUARANTEED_OOM_SCORE_ADJ;
    }

    match qos_class(pod) {
        QosClass::Guaranteed => GUARANTEED_OOM_SCORE_ADJ,
        QosClass::BestEffort => BEST_EFFORT_OOM_SCORE_ADJ,
        QosClass::Burstable => burstable_oom_score_adj(pod, container, capacity),
    }
}

/// Lowers the score by the thousandths of the node's memory that the container requests.
fn burstable_oom_score_adj(pod: &Pod, container: &Container, capacity: i64) -> i32 {
    let apps = pod.spec.as_ref().map_or_default(|spec| spec.containers.as_slice());
    let is_sidecar = container.restart_policy.as_deref() == Some("Always")
        && apps.iter().all(|app| app.name != container.name);

    let mut request = memory_request(container);
    // A sidecar must be killed no sooner than the app containers.
    if is_sidecar {
        let min_app_request = apps.iter().map(memory_request).min().unwrap_or(0);
        request = request.max(min_app_request);
    }
    let request = request.saturating_add(remaining_memory_per_container(pod));

    let thousandths = i128::from(request) * 1000 / i128::from(capacity.max(1));
    let score = i32::try_from(1000 - thousandths).unwrap_or(MIN_BURSTABLE_OOM_SCORE_ADJ);
    score.clamp(MIN_BURSTABLE_OOM_SCORE_ADJ, MAX_BURSTABLE_OOM_SCORE_ADJ)
}

/// Returns each container's share of the pod-level memory request that the containers do not request themselves.
fn remaining_memory_per_container(pod: &Pod) -> i64 {
    let Some(pod_level) = request_of(spec_pod_resources(pod), "memory") else { return 0 };

    let remaining = quantity::value(pod_level).saturating_sub(aggregate(pod, memory_request)).max(0);
    let containers = regular_containers(pod).count().max(1);
    remaining / i64::try_from(containers).unwrap_or(1)
}

/// Computes the settings of the pod's cgroup.
pub(crate) fn pod_resources(pod: &Pod) -> Resources {
    let cpu_limit = pod_limit(pod, "cpu", quantity::millis);
    Resources {
        cpu_shares: Some(millicpu_to_shares(pod_request(pod, "cpu", quantity::millis))),
        memory_limit: pod_limit(pod, "memory", quantity::value),
        ..cfs_bandwidth(cpu_limit, DEFAULT_CFS_PERIOD)
    }
}

/// Converts the pod overhead from its RuntimeClass to cgroup settings.
pub(crate) fn overhead_resources(pod: &Pod) -> Resources {
    let cpu = positive(overhead(pod, "cpu", quantity::millis));
    Resources {
        cpu_shares: cpu.map(millicpu_to_shares),
        memory_limit: positive(overhead(pod, "memory", quantity::value)),
        ..cfs_bandwidth(cpu, DEFAULT_CFS_PERIOD)
    }
}

/// Returns the pod's effective limit for a resource: the pod-level limit or else the containers' total, plus the
/// pod overhead.
fn pod_limit(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> Option<i64> {
    let spec = pod.spec.as_ref()?;
    let limit = match positive_limit(spec.resources.as_ref(), name, read) {
        Some(pod_level) => pod_level,
        None => total_container_limit(pod, name, read)?,
    };
    positive(limit.saturating_add(overhead(pod, name, read)))
}

/// Returns the total of the containers' limits, or `None` if any container is unlimited.
fn total_container_limit(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> Option<i64> {
    let own_limit = |container: &Container| positive_limit(container.resources.as_ref(), name, read);
    if regular_containers(pod).any(|container| own_limit(container).is_none()) {
        return None;
    }
    Some(aggregate(pod, |container| own_limit(container).unwrap_or(0)))
}

/// Returns the pod's effective request for a resource: the pod-level request or else the containers' total,
/// plus the pod overhead.
pub(crate) fn pod_request(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> i64 {
    let requested = match request_or_limit(spec_pod_resources(pod), name) {
        Some(pod_level) => read(pod_level),
        None => {
            aggregate(pod, |container| request_or_limit(container.resources.as_ref(), name).map_or(0, read))
        }
    };
    requested.saturating_add(overhead(pod, name, read))
}

/// Sums a resource over the app containers and sidecars, or returns the peak during initialization if that is
/// higher.
pub(crate) fn aggregate(pod: &Pod, amount_of: impl Fn(&Container) -> i64) -> i64 {
    let Some(spec) = &pod.spec else { return 0 };

    let mut sum = PodResourceTotal::default();
    for init in spec.init_containers.iter().flatten() {
        match init.restart_policy.as_deref() {
            Some("Always") => sum.stays(&amount_of(init)),
            _ => sum.ends(amount_of(init)),
        }
    }
    for app in &spec.containers {
        sum.stays(&amount_of(app));
    }
    sum.total()
}

/// Returns the pod-level resources, `spec.resources`.
pub(super) fn spec_pod_resources(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref()
}

pub(super) fn limit_of<'a>(resources: Option<&'a ResourceRequirements>, name: &str) -> Option<&'a Quantity> {
    resources?.limits.as_ref()?.get(name)
}

fn request_of<'a>(resources: Option<&'a ResourceRequirements>, name: &str) -> Option<&'a Quantity> {
    resources?.requests.as_ref()?.get(name)
}

/// Returns a request, which defaults to the limit.
pub(super) fn request_or_limit<'a>(
    resources: Option<&'a ResourceRequirements>,
    name: &str,
) -> Option<&'a Quantity> {
    request_of(resources, name).or_else(|| limit_of(resources, name))
}

fn memory_request(container: &Container) -> i64 {
    request_of(container.resources.as_ref(), "memory").map_or(0, quantity::value)
}

fn overhead(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> i64 {
    pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref()?.get(name)).map_or(0, read)
}

/// Returns a limit, unless it is 0, which means unlimited.
fn positive_limit(
    resources: Option<&ResourceRequirements>,
    name: &str,
    read: fn(&Quantity) -> i64,
) -> Option<i64> {
    positive(read(limit_of(resources, name)?))
}

fn positive(amount: i64) -> Option<i64> {
    (amount > 0).then_some(amount)
}
