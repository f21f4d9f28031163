//! Recovers the actual resources of containers that an earlier kubelet started.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};

use super::CpuMemoryResources;
use crate::{
    pod::{
        quantity,
        resources::{
            DEFAULT_CFS_PERIOD, SHARES_PER_CPU, millicpu_to_quota, millicpu_to_shares, spec_pod_resources,
        },
        spec::regular_containers,
        status::reported,
    },
    seam::{ContainerStatus, Resources},
};

/// Returns the actual resources of a container started by an earlier kubelet: those in its status, corrected
/// by the `cgroup` settings that the runtime reports.
pub(crate) fn adopted_resources(
    pod: &Pod,
    instance: &ContainerStatus,
    cgroup: Option<&Resources>,
) -> ResourceRequirements {
    let resources = last_known_resources(pod, instance).cloned().unwrap_or_default();
    let Some(cgroup) = cgroup else { return resources };

    let own_settings = without_inherited(pod, &resources, cgroup.clone());
    merge_runtime_resources(resources, &own_settings)
}

/// Returns a container's resources from the pod's status, or else from its spec.
fn last_known_resources<'a>(pod: &'a Pod, instance: &ContainerStatus) -> Option<&'a ResourceRequirements> {
    if let Some(status) = reported::by_id(pod, &instance.id)
        && let Some(resources) = &status.resources
    {
        return Some(resources);
    }
    regular_containers(pod).find(|container| container.name == instance.name)?.resources.as_ref()
}

/// Clears the cgroup settings that a container with the resources `own` takes from the pod-level limits.
fn without_inherited(pod: &Pod, own: &ResourceRequirements, mut cgroup: Resources) -> Resources {
    let own = CpuMemoryResources::from_requirements(Some(own));
    let pod_level = CpuMemoryResources::from_requirements(spec_pod_resources(pod));

    if own.memory.limit == 0 && pod_level.memory.limit > 0 {
        cgroup.memory_limit = None;
    }
    if own.cpu.limit == 0 && pod_level.cpu.limit > 0 {
        cgroup.cpu_quota = None;
        // Without a request, the shares derive from the inherited limit too.
        if own.cpu.request <= 0 {
            cgroup.cpu_shares = None;
        }
    }
    cgroup
}

/// Replaces the amounts that would not result in the `cgroup` settings. The others stay as they are, because
/// converting a setting back to an amount loses precision.
fn merge_runtime_resources(mut resources: ResourceRequirements, cgroup: &Resources) -> ResourceRequirements {
    let expected = CpuMemoryResources::from_requirements(Some(&resources));

    if let Some(bytes) = cgroup.memory_limit
        && bytes > 0
        && bytes != expected.memory.limit
    {
        resources.limits.get_or_insert_default().insert("memory".to_owned(), quantity::from_bytes(bytes));
    }

    let period = cgroup.cpu_period.unwrap_or(DEFAULT_CFS_PERIOD).max(1);
    if let Some(quota) = cgroup.cpu_quota
        && quota > 0
        && quota != millicpu_to_quota(expected.cpu.limit, period)
    {
        let millis = quota.saturating_mul(1000) / period.cast_signed();
        resources.limits.get_or_insert_default().insert("cpu".to_owned(), quantity::from_millis(millis));
    }

    if let Some(shares) = cgroup.cpu_shares
        && shares != millicpu_to_shares(expected.cpu.request)
    {
        let millis = i64::try_from((shares * 1000).div_ceil(SHARES_PER_CPU)).unwrap_or(i64::MAX);
        resources.requests.get_or_insert_default().insert("cpu".to_owned(), quantity::from_millis(millis));
    }
    resources
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn cgroup(memory_limit: i64, cpu_quota: i64, cpu_shares: u64) -> Resources {
        Resources {
            memory_limit: Some(memory_limit),
            cpu_quota: Some(cpu_quota),
            cpu_shares: Some(cpu_shares),
            ..Resources::default()
        }
    }

    #[test]
    fn adopted_container_resources_prefer_runtime_over_pod_status() {
        let reported =
            json!({"requests": {"cpu": "20m", "memory": "20Mi"}, "limits": {"cpu": "30m", "memory": "30Mi"}});
        let reported: ResourceRequirements = from_value(reported).expect("resources");
        assert_eq!(merge_runtime_resources(reported.clone(), &cgroup(30 << 20, 3000, 20)), reported);
        assert_eq!(merge_runtime_resources(reported.clone(), &Resources::default()), reported);

        let only_limits = ResourceRequirements { requests: None, ..reported.clone() };
        assert_eq!(
            merge_runtime_resources(only_limits.clone(), &cgroup(30 << 20, 3000, 30)),
            only_limits,
            "of a static pod"
        );

        let other = merge_runtime_resources(reported, &cgroup(35 << 20, 3500, 25));
        let expected =
            json!({"requests": {"cpu": "25m", "memory": "20Mi"}, "limits": {"cpu": "35m", "memory": "35Mi"}});
        assert_eq!(other, from_value(expected).expect("resources"));
    }
}
