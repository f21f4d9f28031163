//! Reads a node's resource usage and allocated resources from the kernel.

use std::time::Duration;

use tokio::process::Command;

use super::machine::{WORKLOAD, dirs_deepest_first};
use super::node_under_test::NodeUnderTest;
use crate::Failure;
use crate::memory::MemoryUsage;
use crate::server_process::ServerProcess;

/// The combined usage of the kubelet, the runtime, shims and pause processes.
pub(super) struct NodeUsage {
    /// The proportional set size in MiB.
    pub(super) pss: f64,
    /// The CPU time, including that of exited child processes.
    pub(super) cpu: Duration,
}

impl NodeUsage {
    pub(super) fn measure(node: &NodeUnderTest) -> Result<Self, Failure> {
        // A process that has exited in the meantime counts as zero.
        let pids = processes(node)?;
        let pss =
            pids.iter().filter_map(|pid| MemoryUsage::for_pid(*pid).ok()).map(|memory| memory.pss).sum();
        let ticks: u64 = pids.iter().map(|pid| cpu_ticks(&read(*pid, "stat"))).sum();
        Ok(Self { pss, cpu: Duration::from_millis(ticks * 10) })
    }
}

/// Returns the CPU time of the API server, the kubelet, the runtime and the shims. Exited children do not count,
/// because a shim's are the pod's own processes.
pub(super) fn streaming_cpu(node: &NodeUnderTest) -> Result<Duration, Failure> {
    let is_server = |pid: &u32| {
        let command = read(*pid, "cmdline");
        !command.starts_with("kubectl\0") && !command.starts_with("/bin/busybox\0")
    };
    let servers = processes(node)?.into_iter().filter(is_server).chain([node.control_plane.pid()]);
    let ticks: u64 = servers.map(|pid| cpu_fields(&read(pid, "stat")).take(2).sum::<u64>()).sum();
    Ok(Duration::from_millis(ticks * 10))
}

/// Returns all processes in this PID namespace except the benchmark, the control plane and the pods' workloads.
fn processes(node: &NodeUnderTest) -> Result<Vec<u32>, Failure> {
    let mut others = vec![1, std::process::id(), node.control_plane.pid()];
    others.extend(node.other_components.iter().map(ServerProcess::pid));
    let all =
        std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(all.filter(|pid| !others.contains(pid) && read(*pid, "cmdline") != WORKLOAD.1).collect())
}

fn read(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// Returns the CPU time of a process and its ended children, in hundredths of a second.
pub(crate) fn cpu_ticks(stat: &str) -> u64 {
    cpu_fields(stat).sum()
}

/// Returns `utime`, `stime`, `cutime` and `cstime`, in hundredths of a second.
fn cpu_fields(stat: &str) -> impl Iterator<Item = u64> {
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(4).filter_map(|field| field.parse().ok())
}

/// Counts of the host resources that pods allocate, such as mounts, cgroups and veths.
#[derive(Default)]
pub(super) struct ResourceCounts(Vec<(&'static str, usize)>);

impl ResourceCounts {
    pub(super) async fn collect(node: &NodeUnderTest) -> Result<Self, Failure> {
        let is_pod_cgroup =
            |path: &std::path::PathBuf| path.iter().any(|part| part.as_encoded_bytes().starts_with(b"pod"));
        let leases = std::fs::read_dir(node.root.join("network/leases")).into_iter().flatten();
        // Counts only mounts under the kubelet's root, because inherited mounts may disappear at any time.
        let mounts = std::fs::read_to_string("/proc/self/mounts")?;
        let root = node.root.to_string_lossy();
        Ok(Self(vec![
            ("mounts", mounts.lines().filter(|line| line.contains(&*root)).count()),
            (
                "cgroups",
                node.cgroups.iter().cloned().flat_map(dirs_deepest_first).filter(is_pod_cgroup).count(),
            ),
            ("veths", count_ip_lines("-oneline link show type veth").await?),
            ("addresses", leases.count()),
            ("routes", count_ip_lines("-oneline -4 route show").await?),
            ("processes", processes(node)?.len()),
        ]))
    }

    pub(super) fn excess_over(&self, before: &Self) -> Vec<(&'static str, usize)> {
        let pairs = self.0.iter().zip(&before.0);
        pairs.map(|((resource, now), (_, before))| (*resource, now.saturating_sub(*before))).collect()
    }
}

/// Runs `ip` and returns the number of output lines.
async fn count_ip_lines(arguments: &str) -> Result<usize, Failure> {
    let output = Command::new("ip").args(arguments.split(' ')).output().await?;
    if !output.status.success() {
        return Err(format!("ip {arguments} failed").into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_parse_with_parenthesis_in_process_name() {
        assert_eq!(cpu_ticks("7 (a) b) S 1 7 7 0 -1 4194560 10 20 30 40 1 2 3 4 20 0 1 0 99"), 10);
    }
}
