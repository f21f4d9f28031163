//! Reads machine information from `/proc`, `/sys` and `/etc`.

use std::path::Path;

use crate::{
    config::{Capacity, MemoryEnforcement},
    host::{availability::disk_availability, files::read_trimmed, memory::read_meminfo},
};

/// Information about the host that does not change while the kubelet runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MachineInfo {
    pub(crate) machine_id: String,
    pub(crate) system_uuid: String,
    pub(crate) boot_id: String,
    pub(crate) kernel: String,
    pub(crate) os_image: String,
    pub(crate) capacity: Capacity,
    pub(crate) memory_enforcement: MemoryEnforcement,
}

impl MachineInfo {
    /// Reads the machine information, leaving unreadable fields empty. The disk capacity is that of the
    /// filesystem containing `root`.
    pub(crate) fn read(root: &Path) -> Self {
        let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
        let pretty = release.lines().find_map(|l| l.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux");
        let machine_id = read_trimmed("/etc/machine-id");
        let uuid = read_trimmed("/sys/class/dmi/id/product_uuid");
        Self {
            system_uuid: if uuid.is_empty() { machine_id.clone() } else { uuid },
            machine_id,
            boot_id: read_trimmed("/proc/sys/kernel/random/boot_id"),
            kernel: read_trimmed("/proc/sys/kernel/osrelease"),
            os_image: pretty.trim_matches('"').to_owned(),
            memory_enforcement: MemoryEnforcement::Absent,
            capacity: Capacity {
                cpu_millis: std::thread::available_parallelism().map_or(1, |n| n.get() as i64) * 1000,
                memory_bytes: read_meminfo("MemTotal:"),
                disk_bytes: i64::try_from(disk_availability(root).bytes.capacity).unwrap_or(i64::MAX),
            },
        }
    }
}
