//! Measures how much memory, disk space and PIDs the host has left.

use std::{path::Path, time::Duration};

use super::{files::read_trimmed, memory::read_meminfo};
use crate::seam::ImageService;

/// The timeout for querying the image filesystem, so that a hung runtime does not delay the other eviction signals.
const IMAGE_FS_TIMEOUT: Duration = Duration::from_secs(2);

/// The observed value of each eviction signal, in the order in which [`read_eviction_signals`] reads them.
pub(crate) type SignalObservations = [Availability; 6];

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
    let bytes = |name| u64::try_from(read_meminfo(name)).unwrap_or_default();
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
