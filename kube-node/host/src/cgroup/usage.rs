//! Resource usage of a cgroup, for cgroup v1 and v2.

use super::{Hierarchies, below, subfolders};

/// What a group uses. Zeros are what could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time in nanoseconds.
    pub cpu_nanos: u64,
    /// Memory with everything that the kernel could take back, in bytes.
    pub memory: u64,
    /// Memory without inactive page cache, in bytes.
    pub working_set: u64,
    /// Anonymous memory in bytes.
    pub rss: u64,
    /// How much memory the group may have, in bytes.
    pub limit: Option<u64>,
    /// Page faults, and those of them that had to wait for a disk.
    pub faults: [u64; 2],
    /// Processes and threads.
    pub pids: u64,
}

/// A larger limit is version 1's way to say that there is none.
const UNLIMITED: u64 = 1 << 62;

/// The number after a key in a file of keys and numbers.
pub(super) fn value(text: &str, key: &str) -> u64 {
    let of = |line: &str| line.strip_prefix(key)?.strip_prefix(' ')?.trim().parse().ok();
    text.lines().find_map(of).unwrap_or(0)
}

impl Hierarchies {
    /// Whether there is such a group.
    pub fn has(&self, group: &str) -> bool {
        self.main().is_some_and(|root| below(root, group).is_dir())
    }

    /// The names of the groups in this one.
    pub fn inner(&self, group: &str) -> Vec<String> {
        let folders = self.main().map(|root| subfolders(&below(root, group))).unwrap_or_default();
        let names = folders.into_iter().filter_map(|folder| folder.file_name()?.to_str().map(str::to_owned));
        names.collect()
    }

    /// What the group uses now; zeros for what cannot be read.
    pub fn usage(&self, group: &str) -> Usage {
        let [current, limit, inactive, rss, faults, waits] = match self.is_unified() {
            true => ["memory.current", "memory.max", "inactive_file", "anon", "pgfault", "pgmajfault"],
            false => [
                "memory.usage_in_bytes",
                "memory.limit_in_bytes",
                "total_inactive_file",
                "total_rss",
                "total_pgfault",
                "total_pgmajfault",
            ],
        };
        let number = |controller, file| self.text(controller, group, file).trim().parse::<u64>().ok();
        let (memory, stat) =
            (number("memory", current).unwrap_or(0), self.text("memory", group, "memory.stat"));
        let cpu_nanos = match self.is_unified() {
            true => value(&self.text("cpu", group, "cpu.stat"), "usage_usec").saturating_mul(1000),
            false => number("cpuacct", "cpuacct.usage").unwrap_or(0),
        };
        Usage {
            cpu_nanos,
            memory,
            working_set: memory.saturating_sub(value(&stat, inactive)),
            rss: value(&stat, rss),
            limit: number("memory", limit).filter(|limit| *limit < UNLIMITED),
            faults: [value(&stat, faults), value(&stat, waits)],
            pids: number("pids", "pids.current").unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Writes the files of a group and reads what it uses; `mounts` are the hierarchies, each with its controllers.
    fn read(kind: &str, mounts: &[&str], files: &[(&str, &str)]) -> (Usage, [bool; 2]) {
        let root = tempfile::tempdir().unwrap();
        let at = |mount: &str| root.path().join(mount).display().to_string();
        let line = |mount: &&str| format!("30 25 0:26 / {} rw - {kind} {kind} rw,{mount}\n", at(mount));
        let hierarchies = Hierarchies::parse(&mounts.iter().map(line).collect::<String>());
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        (hierarchies.usage("/a/b"), [hierarchies.has("/a/b"), hierarchies.has("/a/c")])
    }

    const EXPECTED: Usage = Usage {
        cpu_nanos: 5000,
        memory: 1000,
        working_set: 900,
        rss: 70,
        limit: Some(4096),
        faults: [8, 2],
        pids: 3,
    };

    #[test]
    fn version_1_has_a_hierarchy_for_each_controller() {
        let stat = "rss 1\ntotal_rss 70\ntotal_rss_huge 5\ntotal_inactive_file 100\ntotal_pgfault 8\ntotal_pgmajfault 2\n";
        let mut files = [
            ("memory/a/b/memory.usage_in_bytes", "1000\n"),
            ("memory/a/b/memory.limit_in_bytes", "4096\n"),
            ("memory/a/b/memory.stat", stat),
            ("cpuacct/a/b/cpuacct.usage", "5000\n"),
            ("pids/a/b/pids.current", "3\n"),
        ];
        let mounts = ["memory", "cpuacct", "pids"];
        assert_eq!(read("cgroup", &mounts, &files), (EXPECTED, [true, false]));
        files[1].1 = "9223372036854771712\n";
        assert_eq!(read("cgroup", &mounts, &files).0, Usage { limit: None, ..EXPECTED });
    }

    #[test]
    fn version_2_has_one_for_all() {
        let mut files = [
            ("all/a/b/memory.current", "1000\n"),
            ("all/a/b/memory.max", "4096\n"),
            ("all/a/b/memory.stat", "anon 70\ninactive_file 100\npgfault 8\npgmajfault 2\n"),
            ("all/a/b/cpu.stat", "usage_usec 5\nuser_usec 3\n"),
            ("all/a/b/pids.current", "3\n"),
        ];
        assert_eq!(read("cgroup2", &["all"], &files), (EXPECTED, [true, false]));
        files[1].1 = "max\n";
        assert_eq!(read("cgroup2", &["all"], &files).0, Usage { limit: None, ..EXPECTED });
    }

    #[test]
    fn what_is_not_there_is_nothing() {
        assert_eq!(read("cgroup2", &["all"], &[]), (Usage::default(), [false, false]));
        assert_eq!(Hierarchies::default().usage("/"), Usage::default());
    }
}
