//! The memory and disk space that are available on this host.

use std::path::Path;

/// The current value of an eviction signal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headroom {
    pub(crate) signal: &'static str,
    pub(crate) available: u64,
    pub(crate) capacity: u64,
}

/// Measures the memory and the data directory's disk. A signal that cannot be read is left out.
pub(crate) fn measure(data_dir: &Path) -> Vec<Headroom> {
    [memory(), disk(data_dir)].into_iter().flatten().collect()
}

fn memory() -> Option<Headroom> {
    let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
    Some(Headroom {
        signal: "memory.available",
        available: meminfo_bytes(&meminfo, "MemAvailable:")?,
        capacity: meminfo_bytes(&meminfo, "MemTotal:")?,
    })
}

fn meminfo_bytes(meminfo: &str, field: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: u64 = value.trim_end_matches("kB").trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

fn disk(dir: &Path) -> Option<Headroom> {
    let space = rustix::fs::statvfs(dir).ok().filter(|space| space.f_blocks > 0)?;
    Some(Headroom {
        signal: "nodefs.available",
        available: space.f_bavail.saturating_mul(space.f_frsize),
        capacity: space.f_blocks.saturating_mul(space.f_frsize),
    })
}
