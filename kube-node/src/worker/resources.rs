//! What the node adds to the resources that a pod names.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube_node_host::cgroup::Hierarchies;

use super::Context;
use crate::node::allocatable_amounts;
use crate::pod::resources::{memory_high, pod_resources};
use crate::seam::Resources;
use crate::volumes::blocking;
use crate::{Config, Result};

impl Context {
    /// Weight and limits of a pod's own cgroup.
    pub(crate) fn pod_resources(&self, pod: &Pod) -> Resources {
        Resources { pids_limit: self.config.pod_pids_limit.map(i64::from), ..pod_resources(pod) }
    }

    /// The files of cgroup v2 that a container gets.
    pub(super) async fn unified(&self, pod: &Pod, container: &Container) -> Result<BTreeMap<String, String>> {
        let allocatable = allocatable_amounts(&self.config, self.capacity).memory_bytes;
        let high = |factor| {
            memory_high(pod, container, allocatable, factor).map_or("max".to_owned(), |b| b.to_string())
        };
        let (config, high) = (Arc::clone(&self.config), self.config.memory_throttling_factor.map(high));
        blocking(move || Ok(unified(&config, high))).await
    }
}

/// There are none with cgroup v1, where runtimes refuse them. Blocks.
fn unified(config: &Config, memory_high: Option<String>) -> BTreeMap<String, String> {
    let Some(hierarchies) = Hierarchies::detect().ok().filter(Hierarchies::is_unified) else {
        return BTreeMap::new();
    };
    let files = [
        ("memory.oom.group", "1", !config.single_process_oom_kill),
        ("memory.swap.max", "0", hierarchies.limits_swap()),
    ];
    files
        .into_iter()
        .filter(|(.., wanted)| *wanted)
        .map(|(file, value, _)| (file.to_owned(), value.to_owned()))
        .chain(memory_high.map(|high| ("memory.high".to_owned(), high)))
        .collect()
}
