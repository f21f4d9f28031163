//! Finds the memory that this process may use, from `/proc/meminfo` and its cgroups.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// The size of a machine that has no `/proc/meminfo`.
const ASSUMED_BYTES: u64 = 8 << 30;
/// Cgroup v1 reports "no limit" as a value above this threshold.
const UNLIMITED: u64 = 1 << 62;

/// Returns the machine's memory in bytes, or the lowest limit of this process's cgroup and its ancestors if that is less.
///
/// The first call decides, so that all components of a process divide the same amount.
pub fn memory_limit() -> u64 {
    static LIMIT: LazyLock<u64> = LazyLock::new(|| read_limit(Path::new("/")));
    *LIMIT
}

/// Returns the memory limit in bytes of the cgroup in `dir`, of version 1 or 2. Its ancestors' limits do not count.
pub fn cgroup_memory_limit(dir: &Path) -> Option<u64> {
    // Above `memory.high`, the kernel throttles a process until it is of no use.
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let limits = files.iter().filter_map(|file| read_bytes(&dir.join(file)));
    limits.min().filter(|limit| *limit < UNLIMITED)
}

fn read_limit(root: &Path) -> u64 {
    let mut limit = read_total(root).unwrap_or(ASSUMED_BYTES);

    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    for line in memberships.lines() {
        // A line is `HIERARCHY:CONTROLLERS:PATH`.
        let Some((_hierarchy, rest)) = line.split_once(':') else { continue };
        let Some((controllers, cgroup)) = rest.split_once(':') else { continue };

        // Version 2 names no controller.
        let mount = if controllers.is_empty() {
            "sys/fs/cgroup"
        } else if controllers.split(',').any(|name| name == "memory") {
            "sys/fs/cgroup/memory"
        } else {
            continue;
        };

        // A container may see only its own cgroup, at the mount point, which is the last ancestor.
        for ancestor in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            if let Some(bytes) = cgroup_memory_limit(&root.join(mount).join(ancestor)) {
                limit = limit.min(bytes);
            }
        }
    }
    limit
}

fn read_total(root: &Path) -> Option<u64> {
    let meminfo = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// Returns `None` for a missing file, and for `max`.
fn read_bytes(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:       1000 kB\nMemFree:         400 kB\n");

    #[track_caller]
    fn check(files: &[(&str, &str)], expected: u64) {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        assert_eq!(read_limit(root.path()), expected);
    }

    #[test]
    fn memory_limit_without_a_lower_cgroup_limit_is_the_machines() {
        check(&[], ASSUMED_BYTES);
        check(&[MEMINFO], 1_024_000);
        check(
            &[MEMINFO, ("proc/self/cgroup", "0::/a\n"), ("sys/fs/cgroup/a/memory.max", "max\n")],
            1_024_000,
        );
        check(
            &[MEMINFO, ("proc/self/cgroup", "0::/a\n"), ("sys/fs/cgroup/a/memory.max", "2000000\n")],
            1_024_000,
        );
    }

    #[test]
    fn memory_limit_is_the_lowest_of_the_cgroup_and_its_ancestors() {
        let member = ("proc/self/cgroup", "0::/a/b\n");
        let own = ("sys/fs/cgroup/a/b/memory.max", "5000\n");
        check(&[MEMINFO, member, own, ("sys/fs/cgroup/c/memory.max", "1\n")], 5000);
        check(&[MEMINFO, member, own, ("sys/fs/cgroup/a/memory.max", "4000\n")], 4000);
        check(&[MEMINFO, member, own, ("sys/fs/cgroup/a/b/memory.high", "3000\n")], 3000);
    }

    #[test]
    fn memory_limit_follows_cgroup_v1_also_in_a_container() {
        let member = ("proc/self/cgroup", "5:pids:/other\n4:memory:/a\n");
        check(&[MEMINFO, member, ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "5000\n")], 5000);
        check(&[MEMINFO, member, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n")], 4000);
    }
}
