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
    if config.files == PodFilesMode::Skip {
        return Ok(());
    }

    let policies = &config.resource_policies;
    if policies.fail_swap_on && read_swap_bytes() > 0 {
        let message =
            "running with swap on is not supported, please disable swap or set --fail-swap-on flag to false";
        return Err(Error::Invalid(message.to_owned()));
    }
    if policies.swap == SwapBehavior::LimitedSwap && !has_cgroup_v2() {
        return Err(Error::Invalid("memorySwap: LimitedSwap needs cgroup v2".to_owned()));
    }
    if reserves(policies) && !has_cgroup_v2() {
        return Err(Error::Invalid("memoryReservationPolicy: TieredReservation needs cgroup v2".to_owned()));
    }
    Ok(())
}

fn has_cgroup_v2() -> bool {
    CgroupHierarchies::detect().is_ok_and(|hierarchies| hierarchies.is_unified())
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
    if memory == 0 || request > memory || !may_swap(policies, pod, container) {
        return 0;
    }

    // The product of two byte counts does not fit in 64 bits.
    let share = i128::from(request) * i128::from(swap) / i128::from(memory);
    i64::try_from(share).unwrap_or(0)
}

/// Returns the cgroup file and value that protect a container's memory request, if the policy asks for that.
pub(crate) fn container_protection(
    policies: &ResourcePolicies,
    pod: &Pod,
    container: &Container,
) -> Option<(String, String)> {
    if !reserves(policies) {
        return None;
    }
    Some((protection_file(pod).to_owned(), memory_of(container).request.to_string()))
}

/// Returns the file that protects a pod's requests: strictly for a Guaranteed pod, and otherwise best-effort.
fn protection_file(pod: &Pod) -> &'static str {
    if qos_class(pod) == QosClass::Guaranteed { MEMORY_MIN } else { MEMORY_LOW }
}

/// Lifts the swap limit of a cgroup above containers, which would otherwise be 0 beside a memory limit.
fn allow_swap(settings: &mut Unified) {
    settings.insert(SWAP_MAX.to_owned(), "max".to_owned());
}

/// Returns the settings of a pod's cgroup.
pub(crate) fn pod_settings(policies: &ResourcePolicies, pod: &Pod) -> Unified {
    let mut settings = Unified::new();
    if reserves(policies) {
        let request = pod_request(pod, "memory", quantity::value);
        settings.insert(protection_file(pod).to_owned(), request.to_string());
    }
    if pod_may_swap(policies, pod) {
        allow_swap(&mut settings);
    }
    settings
}

impl MemoryRequests {
    /// Returns the requests that are protected. Zeros undo the settings of an earlier policy.
    pub(crate) fn protected(self, policies: &ResourcePolicies) -> Self {
        if reserves(policies) { self } else { Self::default() }
    }

    /// Returns the settings of `kubepods`. The kernel protects no more of a cgroup than of its parent.
    pub(crate) fn kubepods_settings(self, policies: &ResourcePolicies) -> Unified {
        let mut settings = self.burstable_settings();
        let total = self.guaranteed.saturating_add(self.burstable);
        settings.insert(MEMORY_MIN.to_owned(), total.to_string());
        if policies.swap == SwapBehavior::LimitedSwap {
            allow_swap(&mut settings);
        }
        settings
    }

    /// Returns the settings of the Burstable QoS cgroup.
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
