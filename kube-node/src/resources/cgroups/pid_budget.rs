//! Keeps the pods of one namespace from taking the last PIDs of a small node. Does no I/O.
//!
//! A cgroup for each namespace would be exact, but runtimes and monitoring agents expect upstream's layout. So the
//! PIDs that a namespace may still take are divided among its pods, as headroom above what each uses.

use std::collections::BTreeMap;

use super::plan::{pids_of_all_pods, pod_pids_limit};
use crate::config::Config;

/// The most PIDs for pods that count as scarce. With more, eviction has time to act before they run out.
const MAX_SCARCE_PIDS: u64 = 4096;
/// The most pods that are assumed to grow at once. Dividing by more would leave a pod too few PIDs to start.
const MAX_GROWING_PODS: u64 = 16;
/// One in this many of the pods' PIDs is [reserved](PidBudget::reserved).
const RESERVED_DIVISOR: u64 = 16;
/// The namespace of the control plane and of node agents, which are never evicted for taking too much.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// A pod's cgroup, with the number of its processes and threads.
#[derive(Debug)]
pub(crate) struct PodPids {
    pub(crate) namespace: String,
    pub(crate) cgroup: String,
    pub(crate) used: u64,
}

/// The PID limits of a node on which they are scarce.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PidBudget {
    /// The default limit of a pod. A namespace may always use as many, if they are free.
    pod_limit: u64,
    /// The PIDs that a larger namespace leaves free. They are fewer than the default eviction threshold, so that
    /// pods which leak processes are evicted, and do not starve the rest of their namespace for good.
    reserved: u64,
    /// The limit of the BestEffort pods together, and that of the Burstable ones. The pods' limits follow their usage
    /// with a delay, whereas the kernel enforces this one at once.
    pub(crate) qos_limit: i64,
}

impl PidBudget {
    /// Returns `None` if a host with `pids` has plenty, or if pods do not have the default limit.
    pub(crate) fn new(config: &Config, pids: u64) -> Option<Self> {
        let all = pids_of_all_pods(config, pids);
        if config.pod_pids_limit.is_some() || all > MAX_SCARCE_PIDS {
            return None;
        }

        let reserved = all / RESERVED_DIVISOR;
        Some(Self {
            pod_limit: pod_pids_limit(config, pids)?.unsigned_abs(),
            reserved,
            qos_limit: i64::try_from(all - reserved).ok()?,
        })
    }

    /// Returns, by namespace, how many more PIDs each pod may take while the node has `free` left.
    pub(crate) fn headrooms(self, pods: &[PodPids], free: u64) -> BTreeMap<String, u64> {
        let mut by_namespace = BTreeMap::<&str, Vec<u64>>::new();
        for pod in pods.iter().filter(|pod| pod.namespace != SYSTEM_NAMESPACE) {
            by_namespace.entry(&pod.namespace).or_default().push(pod.used);
        }

        let mut headrooms = BTreeMap::new();
        for (namespace, used) in by_namespace {
            let guaranteed = self.pod_limit.saturating_sub(used.iter().sum());
            let available = free.saturating_sub(self.reserved).max(guaranteed);
            let growing = MAX_GROWING_PODS.min(used.len() as u64);
            headrooms.insert(namespace.to_owned(), available / growing);
        }
        headrooms
    }

    /// Returns a pod's limit, or `None` to keep that of a pod which has been above the default since an upgrade.
    pub(crate) fn limit(self, used: u64, headroom: Option<u64>) -> Option<i64> {
        if used > self.pod_limit {
            return None;
        }
        // A limit of 0 would mean none.
        let limit = headroom.map_or(self.pod_limit, |headroom| (used + headroom).clamp(1, self.pod_limit));
        i64::try_from(limit).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limits of pods, given as namespace and usage, on a host that has 840 PIDs for them.
    fn limits(pods: &[(&str, u64)]) -> Vec<i64> {
        let budget = PidBudget::new(&Config::default(), 1000).unwrap();
        let pods = Vec::from_iter(pods.iter().map(|&(namespace, used)| PodPids {
            namespace: namespace.to_owned(),
            cgroup: String::new(),
            used,
        }));
        let headrooms = budget.headrooms(&pods, 840 - pods.iter().map(|pod| pod.used).sum::<u64>());
        let limit = |pod: &PodPids| budget.limit(pod.used, headrooms.get(&pod.namespace).copied()).unwrap();
        pods.iter().map(limit).collect()
    }

    #[test]
    fn pid_limits_of_leaking_replicas_leave_some_to_other_namespaces() {
        for replicas in 4..=16 {
            let mut pods = vec![("tenant", 0); replicas];
            pods.push(("bystander", 10));
            for _ in 0..3 {
                let limits = limits(&pods);
                for (pod, limit) in pods.iter_mut().zip(limits).take(replicas) {
                    pod.1 = limit.unsigned_abs();
                }
            }

            let free = 840 - pods.iter().map(|pod| pod.1).sum::<u64>();
            assert!((52..84).contains(&free), "{replicas} replicas leave {free}, and must be evicted");
            assert_eq!(limits(&pods).last(), Some(&210));
        }
    }

    #[test]
    fn pid_limits_leave_room_for_ordinary_pods() {
        assert_eq!(limits(&[("a", 5); 3]), [210; 3]);
        assert_eq!(limits(&[("a", 5); 60]), [35; 60]);
        assert_eq!(limits(&[(SYSTEM_NAMESPACE, 20); 8]), [210; 8]);
    }

    #[test]
    fn pid_budget_applies_only_to_default_limits_on_small_nodes() {
        assert_eq!(PidBudget::new(&Config::default(), 1000).unwrap().qos_limit, 840 - 52);
        assert!(PidBudget::new(&Config::default(), 0).is_none());
        assert!(PidBudget::new(&Config::default(), 32_768).is_none());
        assert!(PidBudget::new(&Config { pod_pids_limit: Some(300), ..Config::default() }, 1000).is_none());
        assert!(PidBudget::new(&Config { enforce_allocatable: false, ..Config::default() }, 1000).is_none());
    }
}
