//! The `process_*` metrics, read from `/proc`.

use rustix::process::{Resource, getrlimit};

use crate::prometheus::MetricType::{Counter, Gauge};
use crate::prometheus::TextEncoder;

/// The indexes of `utime`, `stime` and `starttime` in `/proc/self/stat`, counted after the parenthesized
/// command name.
const STAT_FIELDS: [usize; 3] = [11, 12, 19];

/// The clock ticks per second in `/proc` (`USER_HZ`), independent of the kernel's own tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Encodes the standard `process_*` metrics, or nothing if `/proc` is unavailable.
pub fn encode_process_metrics(encoder: &mut TextEncoder) {
    let Ok(stat) = std::fs::read_to_string("/proc/self/stat") else { return };
    let Some([user, system, start]) = parse_stat_ticks(&stat) else { return };
    let help = "Total user and system CPU time spent in seconds";
    encoder.single("process_cpu_seconds_total", Counter, help, (user + system) / TICKS_PER_SECOND);
    if let Some(booted) = read_proc_value("/proc/stat", "btime") {
        let help = "Start time of the process since unix epoch in seconds";
        encoder.single("process_start_time_seconds", Gauge, help, booted + start / TICKS_PER_SECOND);
    }
    for (name, help, field) in [
        ("process_resident_memory_bytes", "Resident memory size in bytes", "VmRSS:"),
        ("process_virtual_memory_bytes", "Virtual memory size in bytes", "VmSize:"),
    ] {
        let kilobytes = read_proc_value("/proc/self/status", field).unwrap_or(0.0);
        encoder.single(name, Gauge, help, kilobytes * 1024.0);
    }
    for (name, help, resource) in [
        ("process_virtual_memory_max_bytes", "Limit of virtual memory in bytes", Resource::As),
        ("process_max_fds", "Maximum number of open file descriptors", Resource::Nofile),
    ] {
        // An unlimited resource is reported as `u64::MAX`.
        encoder.single(name, Gauge, help, getrlimit(resource).current.unwrap_or(u64::MAX));
    }
    encoder.single("process_open_fds", Gauge, "Number of open file descriptors", open_fds());
}

/// Returns the number of open file descriptors, without the one that is used to list them.
pub fn open_fds() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, |all| all.count().saturating_sub(1))
}

fn parse_stat_ticks(stat: &str) -> Option<[f64; 3]> {
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let [user, system, start] = STAT_FIELDS.map(|at| fields.get(at).and_then(|field| field.parse().ok()));
    Some([user?, system?, start?])
}

/// Returns the number after the prefix `word` on the first line of `file` that starts with it.
fn read_proc_value(file: &str, word: &str) -> Option<f64> {
    let text = std::fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(word))?;
    rest.split_whitespace().next()?.parse().ok()
}
