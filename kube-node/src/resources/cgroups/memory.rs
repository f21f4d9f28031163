//! The cgroup v2 settings for swap and for protecting requested memory.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube_node_host::cgroup::CgroupHierarchies;

use crate::{
    Config, Error, MemoryReservationPolicy, PodFilesMode, ResourcePolicies, Result, SwapBehavior,
    host::memory::read_swap_bytes,
    pod::{
        pressure::is_critical,
        quantity,
        resize::{CpuMemoryResources, RequestAndLimit},
        resources::{QosClass, pod_request, qos_class},
    },
};

pub(crate) const SWAP_MAX: &str = "memory.swap.max";
pub(super) const MEMORY_MIN: &str = "memory.min";
pub(super) const MEMORY_LOW: &str = "memory.low";

/// Values by cgroup file name.
type Unified = BTreeMap<String, String>;

/// The bytes that the pods of each QoS class request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MemoryRequests {
    pub(crate) guaranteed: i64,
    pub(crate) burstable: i64,
}

/// Fails with `Invalid` if this host cannot honour the settings for swap and memory protection. Does blocking I/O.
pub(crate) fn check_host(config: &Config) -> Result<()> {
    let policies = &config.resource_policies;
    let lacks_v2 = || !CgroupHierarchies::detect().is_ok_and(|all| all.is_unified());
    let text = if config.files == PodFilesMode::Skip {
        return Ok(());
    } else if policies.fail_swap_on && read_swap_bytes() > 0 {
        "running with swap on is not supported, please disable swap or set --fail-swap-on flag to false"
    } else if policies.swap == SwapBehavior::LimitedSwap && lacks_v2() {
        "memorySwap: LimitedSwap needs cgroup v2"
    } else if reserves(policies) && lacks_v2() {
        "memoryReservationPolicy: TieredReservation needs cgroup v2"
    } else {
        return Ok(());
    };
    Err(Error::Invalid(text.to_owned()))
}

fn reserves(policies: &ResourcePolicies) -> bool {
    policies.memory_reservation == MemoryReservationPolicy::TieredReservation
}

fn memory_of(container: &Container) -> RequestAndLimit {
    CpuMemoryResources::from_requirements(container.resources.as_ref()).memory
}

fn pod_may_swap(policies: &ResourcePolicies, pod: &Pod) -> bool {
    policies.swap == SwapBehavior::LimitedSwap && qos_class(pod) == QosClass::Burstable && !is_critical(pod)
}

/// Returns whether a container may swap. It opts out by requesting as much memory as its limit.
pub(crate) fn may_swap(policies: &ResourcePolicies, pod: &Pod, container: &Container) -> bool {
    let RequestAndLimit { request, limit } = memory_of(container);
    pod_may_swap(policies, pod) && request != limit
}

/// Returns a container's swap limit in bytes: the share of `swap` that its request is of the node's `memory`.
pub(crate) fn swap_limit(
    policies: &ResourcePolicies,
    pod: &Pod,
    container: &Container,
    memory: i64,
    swap: i64,
) -> i64 {
    let request = memory_of(container).request;
    let share = (i128::from(request) * i128::from(swap)).checked_div(memory.into());
    let share = share.filter(|_| request <= memory && may_swap(policies, pod, container));
    share.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(0)
}

/// Returns the setting that protects a container's memory request, if the policy asks for one.
pub(crate) fn container_protection(
    policies: &ResourcePolicies,
    pod: &Pod,
    container: &Container,
) -> Option<(String, String)> {
    protection(policies, pod, memory_of(container).request)
}

fn protection(policies: &ResourcePolicies, pod: &Pod, request: i64) -> Option<(String, String)> {
    let file = || if qos_class(pod) == QosClass::Guaranteed { MEMORY_MIN } else { MEMORY_LOW };
    reserves(policies).then(|| (file().to_owned(), request.to_string()))
}

/// Lifts the swap limit of a cgroup above containers, which would otherwise be 0 beside a memory limit.
fn unlimited_swap(is_allowed: bool) -> Option<(String, String)> {
    is_allowed.then(|| (SWAP_MAX.to_owned(), "max".to_owned()))
}

pub(crate) fn pod_settings(policies: &ResourcePolicies, pod: &Pod) -> Unified {
    let protected = protection(policies, pod, pod_request(pod, "memory", quantity::value));
    protected.into_iter().chain(unlimited_swap(pod_may_swap(policies, pod))).collect()
}

impl MemoryRequests {
    /// Returns the requests that are protected. Zeros undo the settings of an earlier policy.
    pub(crate) fn protected(self, policies: &ResourcePolicies) -> Self {
        if reserves(policies) { self } else { Self::default() }
    }

    /// Returns the settings of `kubepods`. The kernel protects no more of a cgroup than of its parent.
    pub(crate) fn kubepods_settings(self, policies: &ResourcePolicies) -> Unified {
        let all = (MEMORY_MIN.to_owned(), self.guaranteed.saturating_add(self.burstable).to_string());
        let swap = unlimited_swap(policies.swap == SwapBehavior::LimitedSwap);
        self.burstable_settings().into_iter().chain([all]).chain(swap).collect()
    }

    pub(crate) fn burstable_settings(self) -> Unified {
        [(MEMORY_LOW.to_owned(), self.burstable.to_string())].into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn policies() -> ResourcePolicies {
        let memory_reservation = MemoryReservationPolicy::TieredReservation;
        ResourcePolicies {
            swap: SwapBehavior::LimitedSwap,
            memory_reservation,
            ..ResourcePolicies::default()
        }
    }

    fn pod(resources: &Value, priority: i32) -> (Pod, Container) {
        let container = json!({"name": "c", "resources": resources});
        let pod = json!({"metadata": {}, "spec": {"priority": priority, "containers": [container]}});
        (from_value(pod).unwrap(), from_value(container).unwrap())
    }

    #[test]
    fn limited_swap_goes_to_burstable_containers_by_their_request() {
        let burstable = json!({"requests": {"memory": "100"}});
        for (resources, priority, expected) in [
            (&burstable, 0, 25),
            (&burstable, 2_000_000_000, 0),
            (&json!({"requests": {"memory": "100"}, "limits": {"memory": "200"}}), 0, 25),
            (&json!({"limits": {"memory": "100"}}), 0, 0),
            (&json!({"limits": {"memory": "100", "cpu": "1"}}), 0, 0),
            (&json!({"requests": {"memory": "2000"}}), 0, 0),
            (&json!({}), 0, 0),
        ] {
            let (pod, container) = pod(resources, priority);
            assert_eq!(swap_limit(&policies(), &pod, &container, 1000, 250), expected, "{resources}");
            assert_eq!(swap_limit(&ResourcePolicies::default(), &pod, &container, 1000, 250), 0);
        }
    }

    #[test]
    fn tiered_reservation_protects_requests_at_every_level() {
        let settings = |resources: Value| json!(pod_settings(&policies(), &pod(&resources, 0).0));
        assert_eq!(settings(json!({"limits": {"memory": "7", "cpu": "1"}})), json!({MEMORY_MIN: "7"}));
        assert_eq!(settings(json!({"requests": {"memory": "5"}})), json!({MEMORY_LOW: "5", SWAP_MAX: "max"}));
        let requests = MemoryRequests { guaranteed: 7, burstable: 5 };
        let kubepods = |policies| json!(requests.protected(&policies).kubepods_settings(&policies));
        assert_eq!(kubepods(policies()), json!({MEMORY_MIN: "12", MEMORY_LOW: "5", SWAP_MAX: "max"}));
        assert_eq!(kubepods(ResourcePolicies::default()), json!({MEMORY_MIN: "0", MEMORY_LOW: "0"}));
    }
}
