//! The `process_*` metrics, read from `/proc`.

use rustix::process::{Resource, getrlimit};

use crate::prometheus::MetricType::{Counter, Gauge};
use crate::prometheus::TextEncoder;

// The indexes of fields in `/proc/self/stat`, counted after the parenthesized command name.
const UTIME: usize = 11;
const STIME: usize = 12;
const STARTTIME: usize = 19;

/// The clock ticks per second in `/proc` (`USER_HZ`), independent of the kernel's own tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// The times in `/proc/self/stat`, in clock ticks.
struct ProcessTimes {
    user: f64,
    system: f64,
    /// The start of the process, counted from the boot.
    start: f64,
}

/// Encodes the standard `process_*` metrics, or nothing if `/proc` is unavailable.
pub fn encode_process_metrics(encoder: &mut TextEncoder) {
    let Some(times) = ProcessTimes::read() else { return };

    encoder.single(
        "process_cpu_seconds_total",
        Counter,
        "Total user and system CPU time spent in seconds",
        (times.user + times.system) / TICKS_PER_SECOND,
    );
    if let Some(boot_time) = read_proc_value("/proc/stat", "btime") {
        encoder.single(
            "process_start_time_seconds",
            Gauge,
            "Start time of the process since unix epoch in seconds",
            boot_time + times.start / TICKS_PER_SECOND,
        );
    }

    let resident = memory_bytes("VmRSS:");
    encoder.single("process_resident_memory_bytes", Gauge, "Resident memory size in bytes", resident);
    let mapped = memory_bytes("VmSize:");
    encoder.single("process_virtual_memory_bytes", Gauge, "Virtual memory size in bytes", mapped);
    let max_mapped = soft_limit(Resource::As);
    encoder.single("process_virtual_memory_max_bytes", Gauge, "Limit of virtual memory in bytes", max_mapped);

    let max_fds = soft_limit(Resource::Nofile);
    encoder.single("process_max_fds", Gauge, "Maximum number of open file descriptors", max_fds);
    encoder.single("process_open_fds", Gauge, "Number of open file descriptors", open_fds());
}

/// Returns the number of open file descriptors, without the one that is used to list them.
pub fn open_fds() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, |all| all.count().saturating_sub(1))
}

impl ProcessTimes {
    fn read() -> Option<Self> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;

        // The command name may contain spaces and parentheses.
        let (_, after_name) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        Some(Self {
            user: fields.get(UTIME)?.parse().ok()?,
            system: fields.get(STIME)?.parse().ok()?,
            start: fields.get(STARTTIME)?.parse().ok()?,
        })
    }
}

/// Returns a size from `/proc/self/status`, which lists it in KiB.
fn memory_bytes(field: &str) -> f64 {
    read_proc_value("/proc/self/status", field).unwrap_or(0.0) * 1024.0
}

/// Returns a resource's soft limit, or `u64::MAX` if it is unlimited.
fn soft_limit(resource: Resource) -> u64 {
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

/// Returns the number after `prefix` on the first line of `file` that starts with it.
fn read_proc_value(file: &str, prefix: &str) -> Option<f64> {
    let text = std::fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split_whitespace().next()?.parse().ok()
}
