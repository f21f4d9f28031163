//! The memory and disk space that are available on this host.

use std::path::Path;

/// The current value of an eviction signal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headroom {
    pub(crate) signal: &'static str,
    pub(crate) available: u64,
    pub(crate) capacity: u64,
}

pub(crate) fn measure(data_dir: &Path) -> Vec<Headroom> {
    memory().into_iter().chain(disk(data_dir)).collect()
}

fn memory() -> Option<Headroom> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let bytes = |field: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(field))?;
        value.trim_end_matches("kB").trim().parse::<u64>().ok()?.checked_mul(1024)
    };
    Some(Headroom {
        signal: "memory.available",
        available: bytes("MemAvailable:")?,
        capacity: bytes("MemTotal:")?,
    })
}

fn disk(dir: &Path) -> Option<Headroom> {
    let space = rustix::fs::statvfs(dir).ok().filter(|space| space.f_blocks > 0)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Some(Headroom {
        signal: "nodefs.available",
        available: bytes(space.f_bavail),
        capacity: bytes(space.f_blocks),
    })
}
