//! Computes the resources of the node allocatable and QoS cgroups. Does no I/O.

use crate::{
    config::{Capacity, Config},
    pod::resources::millicpu_to_shares,
    seam::Resources,
};

/// The parent cgroup of all pods. Guaranteed pods are its direct children.
pub(crate) const KUBEPODS: &str = "/kubepods";
pub(crate) const BURSTABLE: &str = "/kubepods/burstable";
pub(crate) const BEST_EFFORT: &str = "/kubepods/besteffort";

/// Returns the resources of the `kubepods` cgroup for a host with this capacity and PID limit. Eviction
/// thresholds are not subtracted, so that pods are evicted before they hit these limits.
pub(crate) fn kubepods_resources(config: &Config, capacity: Capacity, pids: u64) -> Resources {
    let (available, pids) = match config.enforce_allocatable {
        true => (capacity.saturating_sub(config.reserved), pids.saturating_sub(config.reserved_pids.into())),
        false => (capacity, pids),
    };
    Resources {
        cpu_shares: Some(millicpu_to_shares(available.cpu_millis)),
        memory_limit: Some(available.memory_bytes).filter(|bytes| *bytes > 0),
        pids_limit: i64::try_from(pids).ok().filter(|pids| *pids > 0),
        ..Resources::default()
    }
}

/// Returns the resources of a QoS cgroup whose pods request `cpu_millis`. `foreign_shares` are the CPU shares
/// of other nodes' pods on the same host.
pub(crate) fn qos_resources(cpu_millis: i64, foreign_shares: u64) -> Resources {
    let own = if cpu_millis > 0 { millicpu_to_shares(cpu_millis) } else { 0 };
    Resources {
        cpu_shares: Some(own.saturating_add(foreign_shares).clamp(2, 262_144)),
        ..Resources::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: Capacity = Capacity { cpu_millis: 4000, memory_bytes: 8 << 30, disk_bytes: 1000 };

    #[test]
    fn kubepods_cgroup_gets_capacity_minus_reserved() {
        let reserved = Capacity { cpu_millis: 500, memory_bytes: 1 << 30, disk_bytes: 0 };
        let config = Config { reserved, reserved_pids: 1000, ..Config::default() };
        let limits = |config: &Config| {
            let limits = kubepods_resources(config, MACHINE, 32_768);
            (limits.cpu_shares, limits.memory_limit, limits.pids_limit)
        };
        assert_eq!(limits(&config), (Some(3584), Some(7 << 30), Some(31_768)));
        let allocatable =
            Capacity { cpu_millis: 3500, memory_bytes: (7 << 30) - (100 << 20), disk_bytes: 900 };
        assert_eq!(config.allocatable(MACHINE), allocatable);
        assert_eq!(
            limits(&Config { enforce_allocatable: false, ..config }),
            (Some(4096), Some(8 << 30), Some(32_768))
        );
    }

    #[test]
    fn qos_cgroup_shares_follow_pod_cpu_requests() {
        let cases = [(0, 0), (1500, 0), (1500, 100), (0, 100), (i64::MAX, u64::MAX)];
        assert_eq!(
            cases.map(|(own, foreign)| qos_resources(own, foreign).cpu_shares),
            [2, 1536, 1636, 100, 262_144].map(Some)
        );
    }
}
