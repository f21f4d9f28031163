//! What the node's and the QoS cgroups should have. Pure.

use crate::{
    config::{Capacity, Config},
    pod::resources::shares,
    seam::Resources,
};

/// The cgroup in which all pods are, Guaranteed ones directly.
pub(crate) const ALL_PODS: &str = "/kubepods";
pub(super) const BURSTABLE: &str = "/kubepods/burstable";
pub(super) const BEST_EFFORT: &str = "/kubepods/besteffort";

/// Of all pods together, on a machine with this capacity and so many process IDs. Eviction thresholds are not taken off: pods are evicted before they
/// meet this limit.
pub(super) fn all_pods(config: &Config, capacity: Capacity, pids: u64) -> Resources {
    let (room, pids) = match config.enforce_allocatable {
        true => (capacity.without(config.reserved), pids.saturating_sub(config.reserved_pids.into())),
        false => (capacity, pids),
    };
    Resources {
        cpu_shares: Some(shares(room.cpu_millis)),
        memory_limit: Some(room.memory_bytes).filter(|bytes| *bytes > 0),
        pids_limit: i64::try_from(pids).ok().filter(|pids| *pids > 0),
        ..Resources::default()
    }
}

/// Of a QoS class whose pods request so many thousandths of a CPU, beside pods of other nodes of this machine with these shares.
pub(super) fn class(cpu_millis: i64, foreign_shares: u64) -> Resources {
    let own = if cpu_millis > 0 { shares(cpu_millis) } else { 0 };
    Resources {
        cpu_shares: Some(own.saturating_add(foreign_shares).clamp(2, 262_144)),
        ..Resources::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::allocatable_amounts;

    const MACHINE: Capacity = Capacity { cpu_millis: 4000, memory_bytes: 8 << 30, disk_bytes: 1000 };

    #[test]
    fn pods_get_what_is_not_reserved() {
        let reserved = Capacity { cpu_millis: 500, memory_bytes: 1 << 30, disk_bytes: 0 };
        let config = Config { reserved, reserved_pids: 1000, ..Config::default() };
        let limits = |config: &Config| {
            let limits = all_pods(config, MACHINE, 32_768);
            (limits.cpu_shares, limits.memory_limit, limits.pids_limit)
        };
        assert_eq!(limits(&config), (Some(3584), Some(7 << 30), Some(31_768)));
        let allocatable =
            Capacity { cpu_millis: 3500, memory_bytes: (7 << 30) - (100 << 20), disk_bytes: 900 };
        assert_eq!(allocatable_amounts(&config, MACHINE), allocatable);
        assert_eq!(
            limits(&Config { enforce_allocatable: false, ..config }),
            (Some(4096), Some(8 << 30), Some(32_768))
        );
    }

    #[test]
    fn a_class_weighs_what_its_pods_request() {
        let cases = [(0, 0), (1500, 0), (1500, 100), (0, 100), (i64::MAX, u64::MAX)];
        assert_eq!(
            cases.map(|(own, foreign)| class(own, foreign).cpu_shares),
            [2, 1536, 1636, 100, 262_144].map(Some)
        );
    }
}
