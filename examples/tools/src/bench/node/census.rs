//! What a node uses and holds, as the kernel tells it.

use std::time::Duration;

use tokio::process::Command;

use super::machine::{WORKLOAD, tree};
use super::side::Side;
use crate::Failure;
use crate::memory::Memory;

/// Of the kubelet, the runtime, and supervisors, shims and pause processes.
pub(super) struct Usage {
    /// In MiB.
    pub(super) pss: f64,
    /// With that of children that have ended.
    pub(super) cpu: Duration,
}

impl Usage {
    pub(super) fn of_node(side: &Side) -> Result<Self, Failure> {
        // A process that has ended meanwhile uses nothing.
        let pids = processes(side)?;
        let pss = pids.iter().filter_map(|pid| Memory::of(*pid).ok()).map(|memory| memory.pss).sum();
        let ticks: u64 = pids.iter().map(|pid| ticks(&read(*pid, "stat"))).sum();
        Ok(Self { pss, cpu: Duration::from_millis(ticks * 10) })
    }
}

/// All in this PID namespace but the benchmark, the control plane and the pods' own.
fn processes(side: &Side) -> Result<Vec<u32>, Failure> {
    let others = [Some(1), Some(std::process::id()), side.control_plane.id()];
    let all =
        std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(all.filter(|pid| !others.contains(&Some(*pid)) && read(*pid, "cmdline") != WORKLOAD.1).collect())
}

fn read(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// `utime`, `stime`, `cutime` and `cstime` together, in hundredths of a second.
fn ticks(stat: &str) -> u64 {
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(4).filter_map(|field| field.parse::<u64>().ok()).sum()
}

/// How much there is of each kind that pods take.
#[derive(Default)]
pub(super) struct Holdings(Vec<(&'static str, usize)>);

impl Holdings {
    pub(super) async fn of(side: &Side) -> Result<Self, Failure> {
        let is_pods =
            |path: &std::path::PathBuf| path.iter().any(|part| part.as_encoded_bytes().starts_with(b"pod"));
        let leases = std::fs::read_dir(side.root.join("network/leases")).into_iter().flatten();
        // The mounts that the namespace has inherited may go at any time.
        let (mounts, root) = (std::fs::read_to_string("/proc/self/mounts")?, side.root.to_string_lossy());
        Ok(Self(vec![
            ("mounts", mounts.lines().filter(|line| line.contains(&*root)).count()),
            ("cgroups", side.cgroups.iter().cloned().flat_map(tree).filter(is_pods).count()),
            ("veths", ip("-oneline link show type veth").await?),
            ("addresses", leases.count()),
            ("routes", ip("-oneline -4 route show").await?),
            ("processes", processes(side)?.len()),
        ]))
    }

    pub(super) fn beyond(&self, before: &Self) -> Vec<(&'static str, usize)> {
        let pairs = self.0.iter().zip(&before.0);
        pairs.map(|((what, now), (_, before))| (*what, now.saturating_sub(*before))).collect()
    }
}

/// How many lines `ip` prints.
async fn ip(arguments: &str) -> Result<usize, Failure> {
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
    fn cpu_time_is_read_behind_any_name() {
        assert_eq!(ticks("7 (a) b) S 1 7 7 0 -1 4194560 10 20 30 40 1 2 3 4 20 0 1 0 99"), 10);
    }
}
