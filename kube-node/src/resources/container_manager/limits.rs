//! The cgroup settings that the kubelet adds to the resources in a pod's spec.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube_node_host::cgroup::CgroupHierarchies;

use super::ContainerManager;
use crate::{
    Capacity, PodFilesMode, Result,
    host::blocking::blocking,
    pod::{
        isolation::unsupported_feature,
        quantity,
        resources::{container_resources, memory_high, pod_request, pod_resources, with_cfs_period},
        spec::pod_ref,
        stored::CompressiblePod,
        termination::{PodRejection, ResourceUsage},
    },
    resources::{
        cgroups::{SWAP_MAX, container_protection, pod_settings, swap_limit},
        host_memory::HostMemory,
        resource_managers::NO_CPU_QUOTA,
    },
    seam::{Resources, RuntimeCapabilities},
};

const HUGE_PAGES_PREFIX: &str = "hugepages-";

/// The host's support for cgroup settings.
struct CgroupSupport {
    is_unified: bool,
    limits_swap: bool,
    limits_huge_pages: bool,
}

impl CgroupSupport {
    /// Does blocking I/O.
    fn detect() -> Self {
        let all = CgroupHierarchies::detect().unwrap_or_default();
        Self {
            is_unified: all.is_unified(),
            limits_swap: all.supports_swap_limit(),
            limits_huge_pages: all.enforces("hugetlb"),
        }
    }
}

impl ContainerManager {
    /// Returns the node's allocatable resources, whose memory excludes the huge page pools.
    pub(crate) fn allocatable(&self) -> Capacity {
        let memory_bytes = HostMemory::read(&self.config).huge_page_bytes();
        self.config
            .allocatable(self.capacity, self.memory_enforcement)
            .saturating_sub(Capacity { memory_bytes, ..Capacity::default() })
    }

    /// Returns a rejection if the pod's huge pages do not fit alongside those of the others.
    pub(crate) fn check_huge_pages(&self, pod: &Pod, others: &[CompressiblePod]) -> Option<PodRejection> {
        for (name, requested) in huge_page_requests(pod) {
            let capacity = HostMemory::read(&self.config).huge_pages.get(&name).copied().unwrap_or(0);
            let requests = others.iter().map(|other| pod_request(&other.get(), &name, quantity::value));
            let used = requests.fold(0, i64::saturating_add);

            let usage = ResourceUsage { name: &name, requested, used, capacity };
            if usage.is_exceeded() {
                return Some(usage.rejection(out_of_huge_pages(&name)));
            }
        }
        None
    }

    /// Returns the CPU weight and limits of the pod-level cgroup.
    pub(crate) fn pod_resources(&self, pod: &Pod) -> Resources {
        let own = with_cfs_period(pod_resources(pod), pod, None, self.config.cpu_cfs_quota_period);
        let is_exclusive = self.resource_manager.has_exclusive_cpus(&pod_ref(pod).uid);
        let hugepage_limits = huge_page_requests(pod)
            .into_iter()
            .map(|(name, bytes)| (page_size(&name), bytes.unsigned_abs()))
            .collect();

        Resources {
            cpu_quota: if is_exclusive { Some(NO_CPU_QUOTA) } else { own.cpu_quota },
            pids_limit: self.fixed_pids_limit(),
            hugepage_limits,
            unified: pod_settings(&self.config.resource_policies, pod),
            ..own
        }
    }

    /// Returns a container's cgroup settings, except for its cpuset.
    pub(crate) async fn container_resources(&self, pod: &Pod, container: &Container) -> Result<Resources> {
        let own = container_resources(pod, container, self.capacity.memory_bytes);
        let mut resources = with_cfs_period(own, pod, Some(container), self.config.cpu_cfs_quota_period);

        // A quota could only throttle a container below the exclusive CPUs that it owns.
        if !self.resource_manager.assignment(&pod_ref(pod).uid, &container.name).cpus.is_empty() {
            resources.cpu_quota = Some(NO_CPU_QUOTA);
        }
        if self.config.files == PodFilesMode::Skip {
            return Ok(resources);
        }

        let support = blocking(|| Ok(CgroupSupport::detect())).await?;
        let host = HostMemory::read(&self.config);

        // A container gets no huge pages of the sizes that it does not request.
        if support.limits_huge_pages {
            for name in host.huge_pages.keys() {
                resources.hugepage_limits.entry(page_size(name)).or_insert(0);
            }
        }

        // Runtimes reject these settings on cgroup v1.
        if support.is_unified {
            let swap = if support.limits_swap { Some(host.swap_bytes) } else { None };
            resources.unified = self.unified_settings(pod, container, swap);
        }
        Ok(resources)
    }

    /// Returns a container's cgroup v2 settings. `swap` is the host's swap space, if it can be limited.
    fn unified_settings(
        &self,
        pod: &Pod,
        container: &Container,
        swap: Option<i64>,
    ) -> BTreeMap<String, String> {
        let policies = &self.config.resource_policies;
        let mut settings = BTreeMap::new();

        if !self.config.single_process_oom_kill {
            settings.insert("memory.oom.group".to_owned(), "1".to_owned());
        }
        if let Some(factor) = self.config.memory_throttling_factor {
            let value = match memory_high(pod, container, self.allocatable().memory_bytes, factor) {
                Some(bytes) => bytes.to_string(),
                None => "max".to_owned(),
            };
            settings.insert("memory.high".to_owned(), value);
        }
        if let Some(swap) = swap {
            let bytes = swap_limit(policies, pod, container, self.capacity.memory_bytes, swap);
            settings.insert(SWAP_MAX.to_owned(), bytes.to_string());
        }
        if let Some((file, value)) = container_protection(policies, pod, container) {
            settings.insert(file, value);
        }
        settings
    }
}

/// Fails if the runtime would run a container without its cpuset or its limit of huge pages.
pub(crate) fn check_runtime_support(resources: &Resources, supported: &RuntimeCapabilities) -> Result<()> {
    let has_cpuset = !resources.cpuset_cpus.is_empty() || !resources.cpuset_mems.is_empty();
    if has_cpuset && !supported.cpusets {
        return Err(unsupported_feature("cpusets, which the static CPU and memory policies need"));
    }
    if resources.hugepage_limits.values().any(|bytes| *bytes > 0) && !supported.hugepage_limits {
        return Err(unsupported_feature("limits of huge pages"));
    }
    Ok(())
}

fn page_size(resource: &str) -> String {
    resource.trim_start_matches(HUGE_PAGES_PREFIX).to_owned()
}

/// Returns the bytes of huge pages that a pod requests, by resource name. They always come with a limit.
fn huge_page_requests(pod: &Pod) -> BTreeMap<String, i64> {
    let Some(spec) = &pod.spec else { return BTreeMap::new() };

    // A page size can be named by a container, by the pod-level resources, or by the overhead.
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let requirements = containers.filter_map(|container| container.resources.as_ref()).chain(&spec.resources);
    let lists = requirements.filter_map(|resources| resources.limits.as_ref()).chain(&spec.overhead);
    lists
        .flat_map(BTreeMap::keys)
        .filter(|name| name.starts_with(HUGE_PAGES_PREFIX))
        .map(|name| (name.clone(), pod_request(pod, name, quantity::value)))
        .filter(|(_, bytes)| *bytes > 0)
        .collect()
}

/// Returns the rejection reason for a page size. It names the sizes of x86-64 and arm64.
fn out_of_huge_pages(resource: &str) -> &'static str {
    let reasons = [
        "OutOfhugepages-64Ki",
        "OutOfhugepages-2Mi",
        "OutOfhugepages-32Mi",
        "OutOfhugepages-512Mi",
        "OutOfhugepages-1Gi",
        "OutOfhugepages-16Gi",
    ];
    reasons.into_iter().find(|reason| reason.ends_with(resource)).unwrap_or("OutOfhugepages")
}
