//! CPU pinning, and process and host statistics from `/proc`.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde_json::{Value, json};

use super::compare::{MeasurementComparison, OptimizationGoal};
use super::programs::StoreBinary;
use crate::Failure;

/// The CPU that servers are pinned to.
pub(crate) const SERVER_CPU: usize = 0;
/// The clock ticks per second in which Linux reports CPU time.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU that the load generator is pinned to.
pub(crate) const LOAD_CPU: usize = 1;

/// Pins this thread and its future children to one CPU. Does nothing on a single-CPU host.
pub(crate) fn pin(cpu: usize) -> Result<(), Failure> {
    if std::thread::available_parallelism()?.get() == 1
        && sched_getaffinity(None)?.is_set(0)
        && !cpu_exists(1)
    {
        return Ok(());
    }
    let mut set = CpuSet::new();
    set.set(cpu);
    Ok(sched_setaffinity(None, &set)?)
}

fn cpu_exists(cpu: usize) -> bool {
    std::path::Path::new(&format!("/sys/devices/system/cpu/cpu{cpu}")).exists()
}

/// Returns a process's CPU time in seconds, including exited threads.
pub(crate) fn cpu_seconds(pid: u32) -> Result<f64, Failure> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The process name in parentheses may contain any character.
    let fields = stat.rsplit_once(')').ok_or("a process without a name")?.1.split_whitespace();
    let ticks: Vec<f64> = fields.skip(11).take(2).map(str::parse).collect::<Result<_, _>>()?;
    Ok(ticks.iter().sum::<f64>() / TICKS_PER_SECOND)
}

/// Returns a process's resident memory in MiB: current (`VmRSS`), or the peak since [`reset_peak_rss`] (`VmHWM`).
pub(crate) fn memory(pid: u32, field: &str) -> Result<f64, Failure> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let kib: f64 = line.and_then(|line| line.trim().strip_suffix(" kB")).ok_or("no such memory")?.parse()?;
    Ok(kib / 1024.0)
}

/// Resets a process's peak RSS.
pub(crate) fn reset_peak_rss(pid: u32) -> Result<(), Failure> {
    Ok(std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?)
}

/// A snapshot of the host's load average and CPU steal time.
#[derive(Debug)]
pub(super) struct HostLoadSnapshot {
    load: String,
    steal_ticks: u64,
}

impl HostLoadSnapshot {
    pub(super) fn now() -> Result<Self, Failure> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        let steal_ticks = stat.lines().next().and_then(|all| all.split_whitespace().nth(8)).unwrap_or("0");
        let load = std::fs::read_to_string("/proc/loadavg")?.trim().to_owned();
        Ok(Self { load, steal_ticks: steal_ticks.parse()? })
    }
}

/// Returns a JSON report of all samples, with the versions and host conditions.
pub(super) fn report(
    before: &HostLoadSnapshot,
    programs: &[StoreBinary],
    all: &[MeasurementComparison],
) -> Result<Value, Failure> {
    let versions = programs.iter().map(StoreBinary::version).collect::<Result<Vec<_>, _>>()?;
    let figures = all.iter().map(|figure| {
        let ratio = figure.ratio();
        json!({
            "name": figure.name,
            "better": if figure.better == OptimizationGoal::Maximize { "more" } else { "less" },
            "ours": figure.samples.ours,
            "peer": figure.samples.peer,
            "ratio": ratio.map(|(ratio, _)| ratio),
            "interval": ratio.map(|(_, interval)| interval),
        })
    });
    let figures: Vec<_> = figures.collect();
    Ok(json!({
        "versions": versions,
        "kernel": std::fs::read_to_string("/proc/sys/kernel/osrelease")?.trim(),
        "processors": {"servers": SERVER_CPU, "load": LOAD_CPU},
        "load": [before.load, HostLoadSnapshot::now()?.load],
        "stolen_ticks": HostLoadSnapshot::now()?.steal_ticks - before.steal_ticks,
        "figures": figures,
    }))
}
