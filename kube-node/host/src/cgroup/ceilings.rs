//! The limits that the kernel and a cgroup's ancestors put on it, as when the node runs in a container.

use std::fs;
use std::path::Path;

use kube_shared_base::cgroup_memory_limit;
use rustix::process::{Resource, getrlimit};

use super::CgroupHierarchies;
use super::usage::{UNLIMITED, keyed_value};
use crate::user_namespace;

/// A cgroup's limit, and the part of it that is not used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom {
    /// The bytes or PIDs that are left.
    pub available: u64,
    /// The limit in bytes or PIDs.
    pub limit: u64,
}

impl Headroom {
    fn new(limit: u64, used: u64) -> Self {
        Self { available: limit.saturating_sub(used), limit }
    }
}

impl CgroupHierarchies {
    /// Returns the lowest memory limit of a cgroup and its ancestors, in bytes.
    pub fn memory_ceiling(&self, group: &str) -> Option<u64> {
        let visible = ancestors(group).filter_map(|group| self.memory_limit(group));
        // Cgroup v1 also reports the limits of ancestors that a cgroup namespace hides.
        let hidden = keyed_value(&self.read_file("memory", "/", "memory.stat"), "hierarchical_memory_limit");
        visible.chain([hidden]).filter(|limit| (1..UNLIMITED).contains(limit)).min()
    }

    /// Returns the headroom in bytes of a cgroup and of each ancestor, if it has a memory limit. As in the
    /// kernel's `MemAvailable`, caches count as free, and tmpfs pages do not.
    pub fn memory_headrooms(&self, group: &str) -> Vec<Headroom> {
        headrooms(group, |group| {
            Some(Headroom::new(self.memory_limit(group)?, self.unreclaimable_memory(group)?))
        })
    }

    /// Returns the headroom in PIDs of a cgroup and of each ancestor, if it has a PID limit.
    pub fn pid_headrooms(&self, group: &str) -> Vec<Headroom> {
        headrooms(group, |group| {
            let limit = self.read_number("pids", group, "pids.max")?;
            Some(Headroom::new(limit, self.read_number("pids", group, "pids.current")?))
        })
    }

    /// Returns the number of a cgroup's processes and threads, or `None` if it does not exist.
    pub fn pids(&self, group: &str) -> Option<u64> {
        self.read_number("pids", group, "pids.current")
    }

    /// Returns how many processes and threads the kernel and a cgroup's ancestors let it have, or `None` if
    /// `kernel.pid_max` is unreadable.
    pub fn pids_ceiling(&self, group: &str) -> Option<u64> {
        let mut ceiling = read_kernel_sysctl("pid_max")?;
        if let Some(limit) = read_kernel_sysctl("threads-max") {
            ceiling = limit.min(ceiling);
        }
        for ancestor in ancestors(group) {
            if let Some(limit) = self.read_number("pids", ancestor, "pids.max") {
                ceiling = limit.min(ceiling);
            }
        }

        // All processes in a user namespace count towards the limit of the user who created it.
        if user_namespace::is_nested()
            && let Some(limit) = getrlimit(Resource::Nproc).current
        {
            ceiling = limit.min(ceiling);
        }
        Some(ceiling)
    }

    fn memory_limit(&self, group: &str) -> Option<u64> {
        cgroup_memory_limit(&self.file_path("memory", group, "")?)
    }

    /// Returns the bytes that a cgroup uses apart from caches. A lower limit would get its processes killed.
    pub fn unreclaimable_memory(&self, group: &str) -> Option<u64> {
        let stat = self.read_file("memory", group, "memory.stat");
        if stat.is_empty() {
            return None;
        }

        if !self.is_unified() {
            // The total usage of cgroup v1 includes kernel caches, whose size it does not report.
            return Some(sum_of(&stat, &["total_active_anon", "total_inactive_anon", "total_unevictable"]));
        }

        let current = self.read_number("memory", group, "memory.current")?;
        let caches = sum_of(&stat, &["active_file", "inactive_file", "slab_reclaimable"]);
        Some(current.saturating_sub(caches))
    }
}

/// Adds up the values of `keys` in a flat-keyed cgroup file.
fn sum_of(stat: &str, keys: &[&str]) -> u64 {
    keys.iter().map(|key| keyed_value(stat, key)).sum()
}

fn read_kernel_sysctl(name: &str) -> Option<u64> {
    let text = fs::read_to_string(Path::new("/proc/sys/kernel").join(name)).ok()?;
    text.trim().parse().ok()
}

fn headrooms(group: &str, read: impl Fn(&str) -> Option<Headroom>) -> Vec<Headroom> {
    ancestors(group).filter_map(read).collect()
}

/// Returns a cgroup and its ancestors, up to the root.
fn ancestors(group: &str) -> impl Iterator<Item = &str> {
    Path::new(group).ancestors().filter_map(Path::to_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the ceilings of `/a` and the headroom of `/a/pods`, in a fake hierarchy with these files.
    #[track_caller]
    fn check(kind: &str, files: &[(&str, &str)], memory: u64, headroom: u64) {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/pods")).unwrap();
        let pids = [
            ("pids.max", "200\n"),
            ("a/pids.max", "max\n"),
            ("a/pods/pids.max", "7\n"),
            ("pids.current", "90\n"),
            ("a/pods/pids.current", "5\n"),
        ];
        for (name, text) in files.iter().chain(&pids) {
            fs::write(root.path().join(name), text).unwrap();
        }

        let mount = format!("1 0 0:1 / {} rw - {kind} {kind} rw,memory,pids", root.path().display());
        let hierarchies = CgroupHierarchies::parse(&mount);
        assert_eq!(hierarchies.memory_ceiling("/a"), Some(memory));
        let least = hierarchies.memory_headrooms("/a/pods").iter().map(|it| it.available).min();
        assert_eq!(least, Some(headroom));
        assert_eq!(hierarchies.pid_headrooms("/a/pods"), [Headroom::new(7, 5), Headroom::new(200, 90)]);
        assert_eq!(hierarchies.pids_ceiling("/a"), Some(200));
    }

    #[test]
    fn cgroup_v2_ceilings_come_from_ancestors_and_caches_count_as_free() {
        let mut files = [
            ("memory.current", "400\n"),
            ("memory.max", "512\n"),
            ("memory.stat", "active_file 50\n"),
            ("a/memory.max", "max\n"),
            ("a/pods/memory.max", "320\n"),
            ("a/pods/memory.current", "300\n"),
            ("a/pods/memory.stat", "shmem 200\nactive_file 50\ninactive_file 20\nslab_reclaimable 10\n"),
        ];
        check("cgroup2", &files, 512, 100);
        files[0].1 = "500\n";
        check("cgroup2", &files, 512, 62);
    }

    #[test]
    fn cgroup_v1_ceiling_includes_hidden_ancestors() {
        let files = [
            ("memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory.stat", "hierarchical_memory_limit 512\n"),
            ("a/pods/memory.limit_in_bytes", "320\n"),
            ("a/pods/memory.stat", "total_active_anon 200\ntotal_inactive_anon 20\ntotal_active_file 90\n"),
        ];
        check("cgroup", &files, 512, 100);
    }
}
