//! Finds, measures and kills the processes of containers on a node without usable cgroups.
//!
//! A process belongs to the container whose `upper` directory is the writable layer of its root mount. The PID
//! namespace would not do, because containers can share it.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::mount_table::{self, MountEntry};
use kube_node_seam::ContainerStats;
use rustix::process::{Pid, Signal, kill_process};

/// The unit of the times in `/proc/PID/stat`, which is the same on all supported architectures.
const NANOS_PER_TICK: u64 = 10_000_000;
/// The unit of the sizes in `/proc/PID/status`.
const KIB: u64 = 1024;

/// Kills all processes of the container with this cgroup, whose last component is the container's ID.
pub(crate) fn kill_container(hierarchies: &CgroupHierarchies, cgroup: &str) {
    if !hierarchies.is_empty() {
        return hierarchies.kill(cgroup);
    }

    let id = cgroup.rsplit('/').next().unwrap_or_default();
    for pid in pids_by_container().remove(id).unwrap_or_default() {
        // Ignore errors: the process may have exited already.
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// Fills in the usage that the cgroups do not account for, as the sum over each container's processes.
pub(crate) fn complete_stats(hierarchies: &CgroupHierarchies, containers: &mut [ContainerStats]) {
    if hierarchies.has_controller("memory") {
        return;
    }

    let processes = pids_by_container();
    for stats in containers {
        let pids = processes.get(&stats.id.0).map(Vec::as_slice).unwrap_or_default();

        let statuses = read_proc_files(pids, "status");
        let sum = |key| statuses.iter().map(|status| status_value(status, key)).sum::<u64>();
        stats.memory_working_set = sum("VmRSS:") * KIB;
        stats.memory_rss = sum("RssAnon:") * KIB;
        stats.pids = sum("Threads:");

        if stats.cpu_nanos == 0 {
            // A process that has run for less than a tick has still run, and zero would read as unknown.
            let ticks: u64 = read_proc_files(pids, "stat").iter().map(|stat| cpu_ticks(stat)).sum();
            stats.cpu_nanos = ticks.saturating_mul(NANOS_PER_TICK).max(1);
        }
    }
}

/// Returns the processes of all containers, by container ID.
fn pids_by_container() -> BTreeMap<String, Vec<Pid>> {
    let mut containers: BTreeMap<String, Vec<Pid>> = BTreeMap::new();
    let Ok(entries) = fs::read_dir("/proc") else { return containers };

    for entry in entries.flatten() {
        let Some(pid) = pid_of(&entry) else { continue };
        // The process may have exited since it was listed.
        let Ok(Some(root)) = mount_table::root_of(pid) else { continue };
        if let Some(id) = container_id(&root) {
            containers.entry(id.to_owned()).or_default().push(pid);
        }
    }
    containers
}

/// Returns the process that an entry of `/proc` stands for, if any.
fn pid_of(entry: &DirEntry) -> Option<Pid> {
    let number = entry.file_name().to_str()?.parse().ok()?;
    Pid::from_raw(number)
}

/// Returns the container's ID from a root mount whose writable layer is `…/<ID>/upper`.
fn container_id(root: &MountEntry) -> Option<&str> {
    let container_dir = root.fs_option("upperdir")?.strip_suffix("/upper")?;
    container_dir.rsplit('/').next()
}

/// Reads one file in `/proc/PID` of each process, and skips the processes that have exited.
fn read_proc_files(pids: &[Pid], file: &str) -> Vec<String> {
    pids.iter()
        .filter_map(|pid| fs::read(format!("/proc/{}/{file}", pid.as_raw_pid())).ok())
        .map(String::from_utf8_lossy_owned)
        .collect()
}

/// Returns the number after `key` in the text of `/proc/PID/status`, or 0 if there is none.
fn status_value(status: &str, key: &str) -> u64 {
    let mut values = status.lines().filter_map(|line| line.strip_prefix(key)?.split_whitespace().next());
    values.find_map(|value| value.parse().ok()).unwrap_or(0)
}

/// Returns the user and system time of a process and of the children that it has reaped.
fn cpu_ticks(stat: &str) -> u64 {
    /// The number of fields between the command name and `utime`.
    const FIELDS_BEFORE_TIMES: usize = 11;
    /// `utime`, `stime`, `cutime` and `cstime`.
    const TIME_FIELDS: usize = 4;

    // The command name is in parentheses, and may itself contain spaces and parentheses.
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let times = after_name.split_whitespace().skip(FIELDS_BEFORE_TIMES).take(TIME_FIELDS);
    times.filter_map(|field| field.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(line: &str) -> MountEntry {
        mount_table::parse(line.as_bytes()).remove(0)
    }

    #[test]
    fn container_is_identified_by_its_upper_directory() {
        let overlay =
            "9 8 0:5 / / rw - overlay overlay rw,lowerdir=a:b,upperdir=/d/c/12ab/upper,workdir=/d/w";
        assert_eq!(container_id(&mount(overlay)), Some("12ab"));
        assert_eq!(
            container_id(&mount("9 8 0:5 / / rw - overlay overlay rw,upperdir=/docker/12ab/diff")),
            None
        );
        assert_eq!(container_id(&mount("2 1 8:1 / / rw - ext4 /dev/sda1 rw")), None);
    }

    #[test]
    fn process_usage_is_parsed_whatever_the_name() {
        assert_eq!(cpu_ticks("7 (a) b) S 1 7 7 0 -1 4194560 90 0 0 0 100 20 3 4 20 0 1 0 555"), 127);
        assert_eq!(status_value("Name:\tThreads: 9\nVmRSS:\t  512 kB\nThreads:\t3\n", "Threads:"), 3);
    }
}
