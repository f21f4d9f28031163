//! Converts the runtime interface's resources to cgroup and OCI values.

use kube_node_seam::Resources;

use crate::oci;
use crate::oci::{Cpu, HugepageLimit, Memory, Pids};

/// Converts resources to OCI cgroup limits. Unset values are omitted.
pub fn limits(resources: &Resources) -> oci::Resources {
    let huge = resources.hugepage_limits.iter();
    let memory = resources.memory_limit.filter(|limit| *limit != 0);
    oci::Resources {
        devices: Vec::new(),
        // Equal memory and memory+swap limits disable swap.
        memory: Memory { limit: memory, swap: memory },
        cpu: Cpu {
            shares: resources.cpu_shares,
            quota: resources.cpu_quota,
            period: resources.cpu_period,
            cpus: resources.cpuset_cpus.clone(),
            mems: resources.cpuset_mems.clone(),
        },
        pids: resources.pids_limit.map(|limit| Pids { limit }),
        hugepage_limits: huge
            .map(|(size, limit)| HugepageLimit { page_size: page_size(size), limit: *limit })
            .collect(),
        unified: resources.unified.clone(),
    }
}

/// Converts a Kubernetes hugepage size (`2Mi`) to the form that the kernel and runtimes use (`2MB`).
pub fn page_size(size: &str) -> String {
    size.replace('i', "B")
}
