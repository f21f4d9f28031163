//! The cgroup settings that the kubelet adds to the resources in a pod's spec.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube_node_host::cgroup::CgroupHierarchies;

use super::PodWorkerContext;
use crate::node::allocatable_amounts;
use crate::pod::resources::{memory_high, pod_resources};
use crate::seam::Resources;
use crate::volumes::blocking;
use crate::{Config, Result};

impl PodWorkerContext {
    /// Returns the CPU weight and limits of the pod-level cgroup.
    pub(crate) fn pod_resources(&self, pod: &Pod) -> Resources {
        Resources { pids_limit: self.config.pod_pids_limit.map(i64::from), ..pod_resources(pod) }
    }

    /// Returns a container's cgroup v2 settings, for the CRI `unified` field.
    pub(super) async fn unified_cgroup_settings(
        &self,
        pod: &Pod,
        container: &Container,
    ) -> Result<BTreeMap<String, String>> {
        let allocatable = allocatable_amounts(&self.config, self.capacity).memory_bytes;
        let high = |factor| {
            memory_high(pod, container, allocatable, factor).map_or("max".to_owned(), |b| b.to_string())
        };
        let (config, high) = (Arc::clone(&self.config), self.config.memory_throttling_factor.map(high));
        blocking(move || Ok(unified_cgroup_settings(&config, high))).await
    }
}

/// Returns the cgroup v2 settings, or none on cgroup v1, where runtimes reject them. Does blocking I/O.
fn unified_cgroup_settings(config: &Config, memory_high: Option<String>) -> BTreeMap<String, String> {
    let Some(hierarchies) = CgroupHierarchies::detect().ok().filter(CgroupHierarchies::is_unified) else {
        return BTreeMap::new();
    };
    let files = [
        ("memory.oom.group", "1", !config.single_process_oom_kill),
        ("memory.swap.max", "0", hierarchies.supports_swap_limit()),
    ];
    files
        .into_iter()
        .filter(|(.., enabled)| *enabled)
        .map(|(file, value, _)| (file.to_owned(), value.to_owned()))
        .chain(memory_high.map(|high| ("memory.high".to_owned(), high)))
        .collect()
}
