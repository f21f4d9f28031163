//! What the node adds to the resources that a pod names.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::cgroup::Hierarchies;

use super::Context;
use crate::Config;
use crate::pod::resources::pod_resources;
use crate::seam::Resources;

impl Context {
    /// Weight and limits of a pod's own cgroup.
    pub(crate) fn pod_resources(&self, pod: &Pod) -> Resources {
        Resources { pids_limit: self.config.pod_pids_limit.map(i64::from), ..pod_resources(pod) }
    }
}

/// The files of cgroup v2 that every container gets; none with v1, where runtimes refuse them. Blocks.
pub(super) fn unified(config: &Config) -> BTreeMap<String, String> {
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
        .collect()
}
