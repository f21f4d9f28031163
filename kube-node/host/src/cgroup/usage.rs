//! Resource usage of a cgroup, for cgroup v1 and v2.

use std::str::FromStr;

use super::{CgroupHierarchies, cgroup_dir, subdirs};

/// A cgroup's resource usage. Unreadable values are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupUsage {
    /// CPU time in nanoseconds.
    pub cpu_nanos: u64,
    /// Total memory usage in bytes, including reclaimable memory.
    pub memory: u64,
    /// Memory usage minus inactive page cache, in bytes.
    pub working_set: u64,
    /// Anonymous memory in bytes.
    pub rss: u64,
    /// The memory limit in bytes, or `None` if unlimited.
    pub limit: Option<u64>,
    /// The number of page faults, including major ones.
    pub page_faults: u64,
    /// The number of page faults that needed I/O.
    pub major_page_faults: u64,
    /// The number of processes and threads.
    pub pids: u64,
}

/// Cgroup v1 reports "no limit" as a value above this threshold.
pub(super) const UNLIMITED: u64 = 1 << 62;

/// The names of the memory controller's files and `memory.stat` keys in one cgroup version.
struct MemoryNames {
    usage_file: &'static str,
    limit_file: &'static str,
    inactive_file_key: &'static str,
    rss_key: &'static str,
    page_faults_key: &'static str,
    major_page_faults_key: &'static str,
}

const V1_MEMORY_NAMES: MemoryNames = MemoryNames {
    usage_file: "memory.usage_in_bytes",
    limit_file: "memory.limit_in_bytes",
    inactive_file_key: "total_inactive_file",
    rss_key: "total_rss",
    page_faults_key: "total_pgfault",
    major_page_faults_key: "total_pgmajfault",
};

const V2_MEMORY_NAMES: MemoryNames = MemoryNames {
    usage_file: "memory.current",
    limit_file: "memory.max",
    inactive_file_key: "inactive_file",
    rss_key: "anon",
    page_faults_key: "pgfault",
    major_page_faults_key: "pgmajfault",
};

/// Returns the value of `key` in a flat-keyed cgroup file, or 0 if the key is missing.
pub(super) fn keyed_value(text: &str, key: &str) -> u64 {
    let mut values = text.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
    values.find_map(|value| value.trim().parse().ok()).unwrap_or(0)
}

/// Returns the value of `key` among the `key=value` fields in a line of a nested-keyed cgroup file.
pub(super) fn nested_value<T: FromStr>(fields: &str, key: &str) -> Option<T> {
    let value = fields.split(' ').find_map(|field| field.strip_prefix(key)?.strip_prefix('='))?;
    value.parse().ok()
}

impl CgroupHierarchies {
    /// Returns whether the cgroup exists.
    pub fn exists(&self, group: &str) -> bool {
        self.main().is_some_and(|root| cgroup_dir(root, group).is_dir())
    }

    /// Returns the names of the cgroup's direct children.
    pub fn children(&self, group: &str) -> Vec<String> {
        let dirs = self.main().map(|root| subdirs(&cgroup_dir(root, group))).unwrap_or_default();
        let names = dirs.into_iter().filter_map(|dir| dir.file_name()?.to_str().map(str::to_owned));
        names.collect()
    }

    /// Reads the cgroup's current usage. Unreadable values are zero.
    pub fn usage(&self, group: &str) -> CgroupUsage {
        let names = if self.is_unified() { &V2_MEMORY_NAMES } else { &V1_MEMORY_NAMES };
        let memory = self.read_number("memory", group, names.usage_file).unwrap_or(0);
        let stat = self.read_file("memory", group, "memory.stat");

        CgroupUsage {
            cpu_nanos: self.cpu_nanos(group),
            memory,
            working_set: memory.saturating_sub(keyed_value(&stat, names.inactive_file_key)),
            rss: keyed_value(&stat, names.rss_key),
            limit: self.read_number("memory", group, names.limit_file).filter(|limit| *limit < UNLIMITED),
            page_faults: keyed_value(&stat, names.page_faults_key),
            major_page_faults: keyed_value(&stat, names.major_page_faults_key),
            pids: self.pids(group).unwrap_or(0),
        }
    }

    fn cpu_nanos(&self, group: &str) -> u64 {
        if self.is_unified() {
            let micros = keyed_value(&self.read_file("cpu", group, "cpu.stat"), "usage_usec");
            micros.saturating_mul(1000)
        } else {
            self.read_number("cpuacct", group, "cpuacct.usage").unwrap_or(0)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Writes fake cgroup files, and returns the usage of `/a/b` and whether `/a/b` and `/a/c` exist.
    /// `mounts` lists the hierarchies by their controllers.
    fn read_fake_usage(kind: &str, mounts: &[&str], files: &[(&str, &str)]) -> (CgroupUsage, [bool; 2]) {
        let root = tempfile::tempdir().unwrap();
        let at = |mount: &str| root.path().join(mount).display().to_string();
        let line = |mount: &&str| format!("30 25 0:26 / {} rw - {kind} {kind} rw,{mount}\n", at(mount));
        let hierarchies = CgroupHierarchies::parse(&mounts.iter().map(line).collect::<String>());
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        (hierarchies.usage("/a/b"), [hierarchies.exists("/a/b"), hierarchies.exists("/a/c")])
    }

    const EXPECTED: CgroupUsage = CgroupUsage {
        cpu_nanos: 5000,
        memory: 1000,
        working_set: 900,
        rss: 70,
        limit: Some(4096),
        page_faults: 8,
        major_page_faults: 2,
        pids: 3,
    };

    #[test]
    fn cgroup_v1_usage_reads_per_controller_hierarchies() {
        let stat = "rss 1\ntotal_rss 70\ntotal_rss_huge 5\ntotal_inactive_file 100\ntotal_pgfault 8\ntotal_pgmajfault 2\n";
        let mut files = [
            ("memory/a/b/memory.usage_in_bytes", "1000\n"),
            ("memory/a/b/memory.limit_in_bytes", "4096\n"),
            ("memory/a/b/memory.stat", stat),
            ("cpuacct/a/b/cpuacct.usage", "5000\n"),
            ("pids/a/b/pids.current", "3\n"),
        ];
        let mounts = ["memory", "cpuacct", "pids"];
        assert_eq!(read_fake_usage("cgroup", &mounts, &files), (EXPECTED, [true, false]));
        files[1].1 = "9223372036854771712\n";
        assert_eq!(read_fake_usage("cgroup", &mounts, &files).0, CgroupUsage { limit: None, ..EXPECTED });
    }

    #[test]
    fn cgroup_v2_usage_reads_unified_hierarchy() {
        let mut files = [
            ("all/a/b/memory.current", "1000\n"),
            ("all/a/b/memory.max", "4096\n"),
            ("all/a/b/memory.stat", "anon 70\ninactive_file 100\npgfault 8\npgmajfault 2\n"),
            ("all/a/b/cpu.stat", "usage_usec 5\nuser_usec 3\n"),
            ("all/a/b/pids.current", "3\n"),
        ];
        assert_eq!(read_fake_usage("cgroup2", &["all"], &files), (EXPECTED, [true, false]));
        files[1].1 = "max\n";
        assert_eq!(read_fake_usage("cgroup2", &["all"], &files).0, CgroupUsage { limit: None, ..EXPECTED });
    }

    #[test]
    fn missing_cgroup_reports_zero_usage() {
        assert_eq!(read_fake_usage("cgroup2", &["all"], &[]), (CgroupUsage::default(), [false, false]));
        assert_eq!(CgroupHierarchies::default().usage("/"), CgroupUsage::default());
    }
}
