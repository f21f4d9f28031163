//! Computes the resources of the node allocatable and QoS cgroups. Does no I/O.

use crate::{
    config::{Capacity, Config},
    pod::resources::{MAX_CPU_SHARES, MIN_CPU_SHARES, millicpu_to_shares},
    seam::Resources,
};

/// The parent cgroup of all pods. Guaranteed pods are its direct children.
pub(crate) const KUBEPODS: &str = "/kubepods";
pub(crate) const BURSTABLE: &str = "/kubepods/burstable";
pub(crate) const BEST_EFFORT: &str = "/kubepods/besteffort";

/// The cgroup that a control plane on this node is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ControlPlaneCgroup {
    /// It shares the kubelet's process, or the node has none.
    System,
    /// It runs as static pods.
    Kubepods,
}

/// Returns the resources of the `kubepods` cgroup for a host with this capacity and PID limit. Eviction
/// thresholds are not subtracted, so that pods are evicted before they hit these limits.
pub(crate) fn kubepods_resources(
    config: &Config,
    capacity: Capacity,
    pids: u64,
    control_plane: ControlPlaneCgroup,
) -> Resources {
    let mut available = if config.enforce_allocatable { config.unreserved(capacity) } else { capacity };

    // A control plane that runs as pods needs its part of the reserve inside this cgroup. That part still does
    // not count as allocatable.
    let has_default_reserve = config.reserved.memory_bytes == 0;
    if control_plane == ControlPlaneCgroup::Kubepods && has_default_reserve {
        let reserve = capacity.memory_bytes - available.memory_bytes;
        available.memory_bytes += control_plane_share(reserve);
    }

    Resources {
        cpu_shares: Some(millicpu_to_shares(available.cpu_millis)),
        memory_limit: (available.memory_bytes > 0).then_some(available.memory_bytes),
        pids_limit: positive_limit(pids_of_all_pods(config, pids)),
        ..Resources::default()
    }
}

/// Returns the part of the default memory reserve that is for the control plane: two thirds.
fn control_plane_share(reserve: i64) -> i64 {
    reserve / 3 * 2
}

/// Converts a number of PIDs to a limit. It is 0 on a host that cannot limit PIDs, which gives none.
fn positive_limit(pids: u64) -> Option<i64> {
    i64::try_from(pids).ok().filter(|pids| *pids > 0)
}

/// Returns `limit`, or `None` to keep the cgroup's present limit because it uses too much for the new one. That
/// happens to running pods after an upgrade, and the kernel would kill them or refuse their next thread.
pub(crate) fn limit_above_usage(limit: Option<i64>, used: u64) -> Option<i64> {
    limit.filter(|limit| limit.unsigned_abs() > used)
}

/// Returns how many of the host's `pids` the pods may use together.
pub(super) fn pids_of_all_pods(config: &Config, pids: u64) -> u64 {
    if !config.enforce_allocatable {
        return pids;
    }
    let reserved = match config.reserved_pids {
        0 => default_reserved_pids(pids),
        reserved => reserved.into(),
    };
    pids.saturating_sub(reserved)
}

/// Returns the PIDs that are left to the system by default: an eighth within fixed bounds, and at most half.
fn default_reserved_pids(pids: u64) -> u64 {
    const MIN_RESERVED: u64 = 160;
    const MAX_RESERVED: u64 = 4096;
    (pids / 8).clamp(MIN_RESERVED, MAX_RESERVED).min(pids / 2)
}

/// Returns a pod's PID limit, if it has one. `pids` is the host's limit, or 0 if that is unknown.
pub(crate) fn pod_pids_limit(config: &Config, pids: u64) -> Option<i64> {
    /// By default a pod gets one of this many shares, so that even three replicas that leak processes leave some
    /// to other pods.
    const DEFAULT_SHARES: u64 = 4;

    if let Some(configured) = config.pod_pids_limit {
        return Some(i64::from(configured));
    }
    if !config.enforce_allocatable {
        return None;
    }
    positive_limit(pids_of_all_pods(config, pids) / DEFAULT_SHARES)
}

/// Returns the resources of a QoS cgroup whose pods request `cpu_millis`. `foreign_shares` are the CPU shares
/// of other nodes' pods on the same host.
pub(crate) fn qos_resources(cpu_millis: i64, foreign_shares: u64) -> Resources {
    let own = if cpu_millis > 0 { millicpu_to_shares(cpu_millis) } else { 0 };
    Resources {
        cpu_shares: Some(own.saturating_add(foreign_shares).clamp(MIN_CPU_SHARES, MAX_CPU_SHARES)),
        ..Resources::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MemoryEnforcement;

    const MACHINE: Capacity = Capacity { cpu_millis: 4000, memory_bytes: 8 << 30, disk_bytes: 1000 };

    #[test]
    fn kubepods_cgroup_gets_capacity_minus_reserved() {
        let reserved = Capacity { cpu_millis: 500, memory_bytes: 1 << 30, disk_bytes: 0 };
        let config = Config { reserved, reserved_pids: 1000, ..Config::default() };
        let limits = |config: &Config| {
            let limits = kubepods_resources(config, MACHINE, 32_768, ControlPlaneCgroup::System);
            (limits.cpu_shares, limits.memory_limit, limits.pids_limit)
        };
        assert_eq!(limits(&config), (Some(3584), Some(7 << 30), Some(31_768)));
        let allocatable =
            Capacity { cpu_millis: 3500, memory_bytes: (7 << 30) - (100 << 20), disk_bytes: 900 };
        assert_eq!(config.allocatable(MACHINE, MemoryEnforcement::Cgroup), allocatable);
        assert_eq!(
            limits(&Config { enforce_allocatable: false, ..config }),
            (Some(4096), Some(8 << 30), Some(32_768))
        );
    }

    #[test]
    fn kubepods_cgroup_leaves_memory_to_the_system_by_default() {
        for (capacity_mib, expected_mib) in [(256, 128), (512, 320), (4096, 3792), (65_536, 65_024)] {
            let capacity = Capacity { memory_bytes: capacity_mib << 20, ..MACHINE };
            let limits = kubepods_resources(&Config::default(), capacity, 0, ControlPlaneCgroup::System);
            assert_eq!(limits.memory_limit, Some(expected_mib << 20));
        }
    }

    #[test]
    fn pids_are_left_to_the_system_and_to_other_pods_by_default() {
        let limits = |config: &Config, pids| {
            (
                kubepods_resources(config, MACHINE, pids, ControlPlaneCgroup::System).pids_limit,
                pod_pids_limit(config, pids),
            )
        };
        let default = Config::default();
        assert_eq!(limits(&default, 0), (None, None));
        assert_eq!(limits(&default, 512), (Some(352), Some(88)));
        assert_eq!(limits(&default, 16_384), (Some(14_336), Some(3584)));
        assert_eq!(limits(&default, 131_072), (Some(126_976), Some(31_744)));
        assert_eq!(limits(&Config { pod_pids_limit: Some(300), ..default }, 512), (Some(352), Some(300)));
    }

    #[test]
    fn qos_cgroup_shares_follow_pod_cpu_requests() {
        let cases = [(0, 0), (1500, 0), (1500, 100), (0, 100), (i64::MAX, u64::MAX)];
        assert_eq!(
            cases.map(|(own, foreign)| qos_resources(own, foreign).cpu_shares),
            [2, 1536, 1636, 100, 262_144].map(Some)
        );
    }

    #[test]
    fn allocatable_memory_excludes_the_default_reserve_where_it_is_enforced() {
        let small = Capacity { memory_bytes: 512 << 20, ..MACHINE };
        let mib = |config: Config, enforcement| config.allocatable(small, enforcement).memory_bytes >> 20;
        assert_eq!(mib(Config::default(), MemoryEnforcement::Cgroup), 220);
        assert_eq!(mib(Config::default(), MemoryEnforcement::Absent), 412);

        let overridden = Config { capacity: Some(small), ..Config::default() };
        assert_eq!(mib(overridden, MemoryEnforcement::Cgroup), 412);
        let unenforced = Config { enforce_allocatable: false, ..Config::default() };
        assert_eq!(mib(unenforced, MemoryEnforcement::Cgroup), 412);
    }

    #[test]
    fn cgroup_limit_is_not_lowered_to_or_below_the_usage() {
        for (used, expected) in [(0, Some(88)), (87, Some(88)), (88, None), (500, None)] {
            assert_eq!(limit_above_usage(Some(88), used), expected);
        }
    }

    #[test]
    fn kubepods_cgroup_includes_the_default_reserve_of_a_control_plane_in_static_pods() {
        let small = Capacity { memory_bytes: 512 << 20, ..MACHINE };
        let limit = |config| kubepods_resources(&config, small, 0, ControlPlaneCgroup::Kubepods).memory_limit;
        assert_eq!(limit(Config::default()), Some(448 << 20));

        let reserved = Capacity { memory_bytes: 112 << 20, ..Capacity::default() };
        assert_eq!(limit(Config { reserved, ..Config::default() }), Some(400 << 20));
    }
}
