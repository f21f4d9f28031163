//! The `process_*` metrics, read from `/proc`.

use rustix::process::{Resource, getrlimit};

use super::exposition::MetricsEncoder;

/// The indexes of `utime`, `stime` and `starttime` in `/proc/self/stat`, counted after the parenthesized
/// command name.
const STAT_FIELDS: [usize; 3] = [11, 12, 19];

/// The clock ticks per second in `/proc` (`USER_HZ`), independent of the kernel's own tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Encodes the process metrics, or nothing if `/proc` is unavailable.
pub(super) fn encode(encoder: &mut MetricsEncoder) {
    let Ok(stat) = std::fs::read_to_string("/proc/self/stat") else { return };
    let Some([user, system, start]) = parse_stat_ticks(&stat) else { return };
    encoder.single("process_cpu_seconds_total", "counter", (user + system) / TICKS_PER_SECOND);
    if let Some(booted) = read_proc_value("/proc/stat", "btime") {
        encoder.single("process_start_time_seconds", "gauge", booted + start / TICKS_PER_SECOND);
    }
    for (name, field) in
        [("process_resident_memory_bytes", "VmRSS:"), ("process_virtual_memory_bytes", "VmSize:")]
    {
        encoder.single(name, "gauge", read_proc_value("/proc/self/status", field).unwrap_or(0.0) * 1024.0);
    }
    // An unlimited resource is reported as `u64::MAX`.
    let limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX);
    encoder.single("process_virtual_memory_max_bytes", "gauge", limit(Resource::As));
    encoder.single("process_max_fds", "gauge", limit(Resource::Nofile));
    encoder.single("os_fd_limit", "gauge", limit(Resource::Nofile));
    // Exclude the file descriptor that is used to list the directory.
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, |all| all.count().saturating_sub(1));
    encoder.single("process_open_fds", "gauge", open);
    encoder.single("os_fd_used", "gauge", open);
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
