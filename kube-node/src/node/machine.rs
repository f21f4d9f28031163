//! Reads machine information from `/proc`, `/sys` and `/etc`.

use std::{path::Path, time::Duration};

use super::pressure::SignalObservations;
use crate::{config::Capacity, seam::ImageService};

/// The timeout for querying the image filesystem, so that a hung runtime does not delay the other eviction signals.
const IMAGE_FS_TIMEOUT: Duration = Duration::from_secs(2);

/// Information about the host that does not change while the kubelet runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MachineInfo {
    pub(crate) machine_id: String,
    pub(crate) system_uuid: String,
    pub(crate) boot_id: String,
    pub(crate) kernel: String,
    pub(crate) os_image: String,
    pub(crate) capacity: Capacity,
}

fn read_trimmed(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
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
            capacity: Capacity {
                cpu_millis: std::thread::available_parallelism().map_or(1, |n| n.get() as i64) * 1000,
                memory_bytes: meminfo("MemTotal:").unwrap_or_default(),
                disk_bytes: i64::try_from(disk_availability(root)[0].capacity).unwrap_or(i64::MAX),
            },
        }
    }
}

/// Returns a value from `/proc/meminfo`, in bytes.
fn meminfo(name: &str) -> Option<i64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kib =
        text.lines().find_map(|l| l.strip_prefix(name))?.split_whitespace().next()?.parse::<i64>().ok()?;
    Some(kib * 1024)
}

/// The available amount and total capacity of a resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Availability {
    pub(crate) available: u64,
    pub(crate) capacity: u64,
}

impl Availability {
    /// Returns whether two measurements are of one filesystem. They are compared by capacity and free space,
    /// because device numbers differ between the subvolumes of one Btrfs pool.
    pub(crate) fn is_same_filesystem(self, other: Self) -> bool {
        self.capacity == other.capacity && self.available.abs_diff(other.available) <= self.capacity / 100
    }
}

/// Returns the host's available and total memory, in bytes.
fn memory_availability() -> Availability {
    let bytes = |name| meminfo(name).and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or_default();
    Availability { available: bytes("MemAvailable:"), capacity: bytes("MemTotal:") }
}

/// Returns the available bytes and inodes of the filesystem that contains `path` or its nearest existing ancestor.
pub(crate) fn disk_availability(path: &Path) -> [Availability; 2] {
    let existing = path.ancestors().find(|p| p.exists()).unwrap_or(Path::new("/"));
    rustix::fs::statvfs(existing).map_or([Availability::default(); 2], |s| {
        let bytes = Availability { available: s.f_bavail * s.f_frsize, capacity: s.f_blocks * s.f_frsize };
        [bytes, Availability { available: s.f_favail, capacity: s.f_files }]
    })
}

/// Returns the available bytes and inodes of the runtime's image filesystem. Falls back to `root` if the
/// runtime reports no path that this process can see.
pub(crate) async fn image_fs_availability(images: &dyn ImageService, root: &Path) -> [Availability; 2] {
    let reported = tokio::time::timeout(IMAGE_FS_TIMEOUT, images.filesystem()).await;
    let reported = reported.ok().and_then(Result::ok).flatten();
    let root = root.to_owned();
    let measure = move || disk_availability(&reported.filter(|path| path.exists()).unwrap_or(root));
    tokio::task::spawn_blocking(measure).await.unwrap_or_default()
}

/// Returns the available bytes and inodes of the filesystem with the writable layers, if the runtime keeps them
/// apart from its images.
pub(crate) async fn container_fs_availability(images: &dyn ImageService) -> Option<[Availability; 2]> {
    let path = tokio::time::timeout(IMAGE_FS_TIMEOUT, images.container_filesystem()).await.ok()?.ok()??;
    tokio::task::spawn_blocking(move || path.exists().then(|| disk_availability(&path))).await.ok()?
}

/// Reads the host's eviction signals. `root` identifies `nodefs`.
pub(crate) fn read_eviction_signals(
    root: &Path,
    [image_bytes, image_inodes]: [Availability; 2],
) -> SignalObservations {
    let [bytes, inodes] = disk_availability(root);
    [memory_availability(), bytes, inodes, image_bytes, image_inodes, pid_availability()]
}

/// Returns the number of PIDs still available, and the kernel's PID limit.
pub(crate) fn pid_availability() -> Availability {
    let running = read_trimmed("/proc/loadavg")
        .split_whitespace()
        .nth(3)
        .and_then(|s| s.split_once('/')?.1.parse().ok());
    let all = read_trimmed("/proc/sys/kernel/pid_max").parse().unwrap_or_default();
    Availability { available: u64::saturating_sub(all, running.unwrap_or_default()), capacity: all }
}
