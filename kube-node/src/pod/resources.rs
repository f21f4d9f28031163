//! Requests and limits: quality of service, cgroup values, and whether a pod fits.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, Pod, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

use super::{pressure::is_critical, quantity};
use crate::seam::Resources;

type Amounts = BTreeMap<String, Quantity>;

/// `status.qosClass`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Qos {
    Guaranteed,
    Burstable,
    BestEffort,
}

impl Qos {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

fn amount<'a>(list: Option<&'a Amounts>, name: &str) -> Option<&'a Quantity> {
    list.and_then(|l| l.get(name))
}

fn limits(r: &ResourceRequirements) -> Option<&Amounts> {
    r.limits.as_ref()
}

fn requests(r: &ResourceRequirements) -> Option<&Amounts> {
    r.requests.as_ref()
}

/// The class that requests and limits make: the pod's own where it has some as a whole, else those of its containers.
pub(crate) fn qos_class(pod: &Pod) -> Qos {
    let Some(spec) = &pod.spec else { return Qos::BestEffort };
    let (mut any, mut guaranteed) = (false, true);
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let names_any =
        |whole: &&ResourceRequirements| whole.requests.iter().chain(&whole.limits).flatten().count() > 0;
    let whole = spec.resources.as_ref().filter(names_any);
    let of_containers = containers.map(|container| container.resources.as_ref()).filter(|_| whole.is_none());
    for resources in whole.into_iter().map(Some).chain(of_containers) {
        for name in ["cpu", "memory"] {
            let limit = amount(resources.and_then(limits), name).map_or(0, quantity::millis);
            let request = amount(resources.and_then(requests), name).map_or(limit, quantity::millis);
            any |= limit > 0 || request > 0;
            guaranteed &= limit > 0 && limit == request;
        }
    }
    match (any, guaranteed) {
        (false, _) => Qos::BestEffort,
        (true, true) => Qos::Guaranteed,
        (true, false) => Qos::Burstable,
    }
}

/// The pod's cgroup below the cgroup root.
pub(crate) fn cgroup_parent(pod: &Pod) -> String {
    cgroup_of(pod.metadata.uid.as_deref().unwrap_or_default(), qos_class(pod))
}

/// Where the cgroup of a pod may be whose class is not known.
pub(crate) fn possible_cgroups(uid: &str) -> [String; 3] {
    [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort].map(|class| cgroup_of(uid, class))
}

/// The cgroup of a pod of this class below the cgroup root.
pub(crate) fn cgroup_of(uid: &str, class: Qos) -> String {
    match class {
        Qos::Guaranteed => format!("/kubepods/pod{uid}"),
        Qos::Burstable => format!("/kubepods/burstable/pod{uid}"),
        Qos::BestEffort => format!("/kubepods/besteffort/pod{uid}"),
    }
}

/// cgroup weight of so many thousandths of a CPU.
pub(crate) fn shares(cpu_millis: i64) -> u64 {
    u64::try_from(cpu_millis.saturating_mul(1024) / 1000).unwrap_or(0).clamp(2, 262_144)
}

/// Microseconds per period of 100 ms.
fn quota(cpu_millis: i64) -> i64 {
    cpu_millis.saturating_mul(100).max(1000)
}

/// What a container's cgroup gets; `memory_capacity` is the machine's, in bytes.
pub(crate) fn container_resources(pod: &Pod, container: &Container, memory_capacity: i64) -> Resources {
    let resources = container.resources.clone().unwrap_or_default();
    let whole = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()).and_then(limits);
    // Without a limit of its own it has the pod's, so that programs that size themselves by their cgroup see one.
    let limit = |name, read: fn(&Quantity) -> i64| {
        [limits(&resources), whole]
            .into_iter()
            .find_map(|list| amount(list, name).map(read).filter(|v| *v > 0))
    };
    let cpu_limit = limit("cpu", quantity::millis);
    let cpu_request = amount(requests(&resources), "cpu").map(quantity::millis).or(cpu_limit).unwrap_or(0);
    let memory_limit = limit("memory", quantity::value);
    let huge = limits(&resources).into_iter().flatten();
    let huge = huge.filter_map(|(k, v)| {
        Some((k.strip_prefix("hugepages-")?.to_owned(), u64::try_from(quantity::value(v)).ok()?))
    });
    Resources {
        cpu_shares: Some(shares(cpu_request)),
        cpu_quota: cpu_limit.map(quota),
        cpu_period: cpu_limit.map(|_| 100_000),
        memory_limit,
        oom_score_adj: Some(oom_score_adj(pod, container, memory_capacity)),
        hugepage_limits: huge.collect(),
        ..Resources::default()
    }
}

/// The bytes above which a container is throttled: `factor` of the way from its memory request to its limit, which is at most `allocatable`.
pub(crate) fn memory_high(pod: &Pod, container: &Container, allocatable: i64, factor: f64) -> Option<i64> {
    const PAGE: i64 = 4096;
    let limit = container_resources(pod, container, allocatable).memory_limit.unwrap_or(allocatable);
    let request =
        amount(container.resources.as_ref().and_then(requests), "memory").map_or(0, quantity::value);
    let high = request.saturating_add((limit.saturating_sub(request) as f64 * factor) as i64) / PAGE * PAGE;
    (high > request && qos_class(pod) != Qos::Guaranteed).then_some(high)
}

/// How soon the kernel takes a container for its memory: the later, the more memory it has asked for, and sidecars no sooner than whom they serve.
fn oom_score_adj(pod: &Pod, container: &Container, capacity: i64) -> i32 {
    let class = pod.spec.as_ref().and_then(|spec| spec.priority_class_name.as_deref());
    match qos_class(pod) {
        _ if class == Some("system-node-critical") && is_critical(pod) => -997,
        Qos::Guaranteed => -997,
        Qos::BestEffort => 1000,
        Qos::Burstable => {
            let of = |c: &Container| {
                amount(c.resources.as_ref().and_then(requests), "memory").map_or(0, quantity::value)
            };
            let spec = pod.spec.iter();
            let served = spec.flat_map(|spec| &spec.containers).map(of).min().unwrap_or(0);
            let is_sidecar = container.restart_policy.as_deref() == Some("Always")
                && pod.spec.iter().all(|spec| spec.containers.iter().all(|app| app.name != container.name));
            let own = if is_sidecar { of(container).max(served) } else { of(container) };
            let share = i128::from(own.saturating_add(unclaimed(pod))) * 1000 / i128::from(capacity.max(1));
            i32::try_from(1000 - share).unwrap_or(3).clamp(3, 999)
        }
    }
}

/// Each container's part of the memory that a pod asks for as a whole and its containers do not.
fn unclaimed(pod: &Pod) -> i64 {
    let Some(spec) = &pod.spec else { return 0 };
    let Some(whole) = amount(spec.resources.as_ref().and_then(requests), "memory").map(quantity::value)
    else {
        return 0;
    };
    let claimed =
        total(pod, |c| amount(c.resources.as_ref().and_then(requests), "memory").map_or(0, quantity::value));
    let containers = spec.containers.len() + spec.init_containers.as_ref().map_or(0, Vec::len);
    whole.saturating_sub(claimed).max(0) / i64::try_from(containers.max(1)).unwrap_or(1)
}

/// What the pod's own cgroup gets: its own limits as a whole, else those of its containers together where every one has one.
pub(crate) fn pod_resources(pod: &Pod) -> Resources {
    let cpu = limit(pod, "cpu", quantity::millis);
    Resources {
        cpu_shares: Some(shares(request(pod, "cpu", quantity::millis))),
        cpu_quota: cpu.map(quota),
        cpu_period: cpu.map(|_| 100_000),
        memory_limit: limit(pod, "memory", quantity::value),
        ..Resources::default()
    }
}

/// What its RuntimeClass says that a pod costs besides its containers.
pub(crate) fn overhead_resources(pod: &Pod) -> Resources {
    let some = |name, read| Some(overhead(pod, name, read)).filter(|amount| *amount > 0);
    let cpu = some("cpu", quantity::millis);
    Resources {
        cpu_shares: cpu.map(shares),
        cpu_quota: cpu.map(quota),
        cpu_period: cpu.map(|_| 100_000),
        memory_limit: some("memory", quantity::value),
        ..Resources::default()
    }
}

fn limit(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> Option<i64> {
    let spec = pod.spec.as_ref()?;
    let of = |c: &Container| amount(c.resources.as_ref().and_then(limits), name).map(read).filter(|v| *v > 0);
    let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let sum = match amount(spec.resources.as_ref().and_then(limits), name).map(read).filter(|v| *v > 0) {
        Some(whole) => whole,
        None if all.all(|container| of(container).is_some()) => total(pod, |c| of(c).unwrap_or(0)),
        None => return None,
    };
    Some(sum.saturating_add(overhead(pod, name, read))).filter(|sum| *sum > 0)
}

fn overhead(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> i64 {
    pod.spec.as_ref().and_then(|s| s.overhead.as_ref()).and_then(|o| o.get(name)).map_or(0, read)
}

/// What the pod asks for of a resource: what it says for all of its containers, else what they ask for together, plus overhead.
pub(crate) fn request(pod: &Pod, name: &str, read: fn(&Quantity) -> i64) -> i64 {
    let of = |resources: Option<&ResourceRequirements>| {
        amount(resources.and_then(requests), name).or(amount(resources.and_then(limits), name)).map(read)
    };
    let whole = pod.spec.as_ref().and_then(|spec| of(spec.resources.as_ref()));
    let asked = whole.unwrap_or_else(|| total(pod, |c| of(c.resources.as_ref()).unwrap_or(0)));
    asked.saturating_add(overhead(pod, name, read))
}

/// The sum over a pod's containers and sidecars, or more when an init container needs more.
fn total(pod: &Pod, of: impl Fn(&Container) -> i64) -> i64 {
    let mut sum = kube_api_values::totals::Sum::default();
    if let Some(spec) = &pod.spec {
        for init in spec.init_containers.iter().flatten() {
            match init.restart_policy.as_deref() {
                Some("Always") => sum.stays(&of(init)),
                _ => sum.ends(of(init)),
            }
        }
        spec.containers.iter().for_each(|app| sum.stays(&of(app)));
    }
    sum.total()
}
