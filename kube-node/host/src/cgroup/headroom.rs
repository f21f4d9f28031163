//! The memory and PIDs that the limits of a cgroup and its ancestors still allow.

use std::path::Path;

use super::CgroupHierarchies;
use super::usage::keyed_value;

/// A cgroup's limit, and the part of it that is not used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom {
    /// The bytes or PIDs that are left.
    pub available: u64,
    /// The limit in bytes or PIDs.
    pub limit: u64,
}

impl CgroupHierarchies {
    /// Returns the least headroom in bytes among the cgroup and its ancestors, if any has a memory limit.
    ///
    /// All page cache counts as available, as in the host's `MemAvailable`. The working set would include its
    /// active part, which fills any limit on a busy node.
    pub fn memory_headroom(&self, group: &str) -> Option<Headroom> {
        let active_cache = if self.is_unified() { "active_file" } else { "total_active_file" };
        least_headroom(group, |group| {
            let usage = self.usage(group);
            let limit = usage.limit?;
            let cache = keyed_value(&self.read_file("memory", group, "memory.stat"), active_cache);
            let used = usage.working_set.saturating_sub(cache);
            Some(Headroom { available: limit.saturating_sub(used), limit })
        })
    }

    /// Returns the least headroom in PIDs among the cgroup and its ancestors, if any has a PID limit.
    pub fn pid_headroom(&self, group: &str) -> Option<Headroom> {
        least_headroom(group, |group| {
            let number = |file| self.read_file("pids", group, file).trim().parse::<u64>().ok();
            let limit = number("pids.max")?;
            Some(Headroom { available: limit.saturating_sub(number("pids.current")?), limit })
        })
    }
}

fn least_headroom(group: &str, read: impl Fn(&str) -> Option<Headroom>) -> Option<Headroom> {
    let groups = Path::new(group).ancestors().filter_map(Path::to_str);
    groups.filter_map(read).min_by_key(|headroom| headroom.available)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn cgroup_headroom_is_that_of_the_tightest_ancestor() {
        let root = tempfile::tempdir().unwrap();
        let mount = format!("30 25 0:26 / {} rw - cgroup2 cgroup2 rw\n", root.path().display());
        let hierarchies = CgroupHierarchies::parse(&mount);
        assert_eq!(hierarchies.memory_headroom("/node/pods"), None);
        assert_eq!(hierarchies.pid_headroom("/node/pods"), None);

        fs::create_dir_all(root.path().join("node/pods")).unwrap();
        for (file, text) in [
            ("node/memory.max", "1000\n"),
            ("node/memory.current", "990\n"),
            ("node/memory.stat", "inactive_file 50\nactive_file 40\n"),
            ("node/pods/memory.max", "600\n"),
            ("node/pods/memory.current", "100\n"),
            ("node/pids.max", "max\n"),
            ("node/pids.current", "90\n"),
            ("node/pods/pids.max", "50\n"),
            ("node/pods/pids.current", "48\n"),
        ] {
            fs::write(root.path().join(file), text).unwrap();
        }
        assert_eq!(hierarchies.memory_headroom("/node/pods"), Some(Headroom { available: 100, limit: 1000 }));
        assert_eq!(hierarchies.pid_headroom("/node/pods"), Some(Headroom { available: 2, limit: 50 }));
    }
}
