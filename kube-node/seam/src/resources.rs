//! The cgroup settings of a sandbox or a container.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Cgroup resource limits. A `None` or empty field leaves that setting unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Resources {
    /// The relative CPU weight on the cgroup v1 scale (2 to 262144); runtimes convert it for cgroup v2.
    pub cpu_shares: Option<u64>,
    /// The CFS quota per period in microseconds; -1 means unlimited.
    pub cpu_quota: Option<i64>,
    /// The CFS period in microseconds (100000 when unset).
    pub cpu_period: Option<u64>,
    /// The memory limit in bytes. It covers memory plus swap, so usage above the limit is not swapped out,
    /// unless `unified` has `memory.swap.max`.
    pub memory_limit: Option<i64>,
    /// The OOM score adjustment, from -1000 to 1000.
    pub oom_score_adj: Option<i32>,
    /// The CPUs of the cpuset, e.g. `0-3,7`.
    pub cpuset_cpus: String,
    /// The NUMA memory nodes of the cpuset.
    pub cpuset_mems: String,
    /// Hugepage limits in bytes, by page size (e.g. `2Mi`).
    pub hugepage_limits: BTreeMap<String, u64>,
    /// The maximum number of PIDs.
    pub pids_limit: Option<i64>,
    /// Additional cgroup v2 settings by file name, e.g. `memory.oom.group`.
    pub unified: BTreeMap<String, String>,
}

impl Resources {
    /// Returns a copy of these cgroup limits, overridden by the fields that are set in `new`.
    #[must_use]
    pub fn merged_with(&self, new: &Self) -> Self {
        let non_empty_or =
            |new: &String, old: &String| if new.is_empty() { old.clone() } else { new.clone() };
        let mut merged = Self {
            cpu_shares: new.cpu_shares.or(self.cpu_shares),
            cpu_quota: new.cpu_quota.or(self.cpu_quota),
            cpu_period: new.cpu_period.or(self.cpu_period),
            memory_limit: new.memory_limit.or(self.memory_limit),
            oom_score_adj: new.oom_score_adj.or(self.oom_score_adj),
            cpuset_cpus: non_empty_or(&new.cpuset_cpus, &self.cpuset_cpus),
            cpuset_mems: non_empty_or(&new.cpuset_mems, &self.cpuset_mems),
            pids_limit: new.pids_limit.or(self.pids_limit),
            ..self.clone()
        };
        merged.hugepage_limits.extend(new.hugepage_limits.clone());
        merged.unified.extend(new.unified.clone());
        merged
    }
}
