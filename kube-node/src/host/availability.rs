//! Measures how much memory, disk space and PIDs the host has left.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{files::read_trimmed, memory::read_meminfo};
use crate::seam::{ImageService, ImageUsage};

/// The timeout for querying the image filesystem, so that a hung runtime does not delay the other eviction signals.
const IMAGE_FS_TIMEOUT: Duration = Duration::from_secs(2);

/// The observed value of each eviction signal, in the order of [`SIGNALS`](crate::config::eviction::SIGNALS).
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
pub(crate) fn memory_availability() -> Availability {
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
    let reported = image_fs_path(images).await;
    let root = root.to_owned();
    let measure = move || disk_availability(&reported.filter(|path| path.exists()).unwrap_or(root));
    tokio::task::spawn_blocking(measure).await.unwrap_or_default()
}

async fn image_fs_path(images: &dyn ImageService) -> Option<PathBuf> {
    image_usage(images).await?.image_fs
}

async fn image_usage(images: &dyn ImageService) -> Option<ImageUsage> {
    tokio::time::timeout(IMAGE_FS_TIMEOUT, images.usage()).await.ok()?.ok()
}

/// Reads the signals of nodefs, which holds `root`, and of imagefs. The other signals have no capacity.
pub(crate) async fn read_disk_signals(images: &dyn ImageService, root: &Path) -> SignalObservations {
    let image_fs = image_fs_path(images).await;
    let root = root.to_owned();
    let read = move || {
        let [bytes, inodes] = disk_availability(&root);
        // Two readings of a disk that is filling quickly would look like two disks.
        let [image_bytes, image_inodes] = match image_fs {
            Some(path) if path.exists() && !are_on_same_filesystem(&root, &path) => disk_availability(&path),
            _ => [bytes, inodes],
        };
        [Availability::default(), bytes, inodes, image_bytes, image_inodes, Availability::default()]
    };
    tokio::task::spawn_blocking(read).await.unwrap_or_default()
}

/// Returns whether two paths share their free space. Does blocking I/O.
pub(crate) fn are_on_same_filesystem(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    device(one).is_some_and(|own| Some(own) == device(other))
        || disk_availability(one)[0].is_same_filesystem(disk_availability(other)[0])
}

/// Returns the available bytes and inodes of the filesystem with the writable layers, if the runtime keeps them
/// apart from its images.
pub(crate) async fn container_fs_availability(images: &dyn ImageService) -> Option<[Availability; 2]> {
    let path = image_usage(images).await?.container_fs?;
    tokio::task::spawn_blocking(move || path.exists().then(|| disk_availability(&path))).await.ok()?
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
