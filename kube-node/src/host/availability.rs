//! Measures how much memory, disk space and PIDs the host has left.

use std::{
    ops::{Index, IndexMut},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{files::read_trimmed, memory::read_meminfo};
use crate::seam::{ImageService, ImageUsage};

/// The timeout for querying the image filesystem, so that a hung runtime does not delay the other eviction signals.
const IMAGE_FS_TIMEOUT: Duration = Duration::from_secs(2);

/// An eviction signal: a resource of the node that can have an eviction threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    Memory,
    NodeFsBytes,
    NodeFsInodes,
    ImageFsBytes,
    ImageFsInodes,
    Pids,
}

impl Signal {
    pub(crate) const ALL: [Self; 6] = [
        Self::Memory,
        Self::NodeFsBytes,
        Self::NodeFsInodes,
        Self::ImageFsBytes,
        Self::ImageFsInodes,
        Self::Pids,
    ];

    /// Returns the signal's name in the kubelet's configuration and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::NodeFsBytes => "nodefs.available",
            Self::NodeFsInodes => "nodefs.inodesFree",
            Self::ImageFsBytes => "imagefs.available",
            Self::ImageFsInodes => "imagefs.inodesFree",
            Self::Pids => "pid.available",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|signal| signal.name() == name)
    }
}

/// A value for each eviction [`Signal`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PerSignal<T> {
    pub(crate) memory: T,
    pub(crate) node_fs_bytes: T,
    pub(crate) node_fs_inodes: T,
    pub(crate) image_fs_bytes: T,
    pub(crate) image_fs_inodes: T,
    pub(crate) pids: T,
}

impl<T: Copy> PerSignal<T> {
    /// Gives every signal the same value.
    pub(crate) const fn all(value: T) -> Self {
        Self {
            memory: value,
            node_fs_bytes: value,
            node_fs_inodes: value,
            image_fs_bytes: value,
            image_fs_inodes: value,
            pids: value,
        }
    }
}

impl<T> Index<Signal> for PerSignal<T> {
    type Output = T;

    fn index(&self, signal: Signal) -> &T {
        match signal {
            Signal::Memory => &self.memory,
            Signal::NodeFsBytes => &self.node_fs_bytes,
            Signal::NodeFsInodes => &self.node_fs_inodes,
            Signal::ImageFsBytes => &self.image_fs_bytes,
            Signal::ImageFsInodes => &self.image_fs_inodes,
            Signal::Pids => &self.pids,
        }
    }
}

impl<T> IndexMut<Signal> for PerSignal<T> {
    fn index_mut(&mut self, signal: Signal) -> &mut T {
        match signal {
            Signal::Memory => &mut self.memory,
            Signal::NodeFsBytes => &mut self.node_fs_bytes,
            Signal::NodeFsInodes => &mut self.node_fs_inodes,
            Signal::ImageFsBytes => &mut self.image_fs_bytes,
            Signal::ImageFsInodes => &mut self.image_fs_inodes,
            Signal::Pids => &mut self.pids,
        }
    }
}

/// The observed value of each eviction signal.
pub(crate) type SignalObservations = PerSignal<Availability>;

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
        let tolerance = self.capacity / 100;
        self.capacity == other.capacity && self.available.abs_diff(other.available) <= tolerance
    }
}

/// The available amount and total capacity of a filesystem's bytes and inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FsAvailability {
    pub(crate) bytes: Availability,
    pub(crate) inodes: Availability,
}

/// Returns the host's available and total memory, in bytes.
pub(crate) fn memory_availability() -> Availability {
    Availability {
        available: u64::try_from(read_meminfo("MemAvailable:")).unwrap_or_default(),
        capacity: u64::try_from(read_meminfo("MemTotal:")).unwrap_or_default(),
    }
}

/// Returns the available bytes and inodes of the filesystem that contains `path` or its nearest existing ancestor.
/// A filesystem that cannot be measured has no capacity.
pub(crate) fn disk_availability(path: &Path) -> FsAvailability {
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("/"));
    let Ok(stats) = rustix::fs::statvfs(existing) else {
        return FsAvailability::default();
    };

    let block_size = stats.f_frsize;
    let bytes =
        Availability { available: stats.f_bavail * block_size, capacity: stats.f_blocks * block_size };
    let inodes = Availability { available: stats.f_favail, capacity: stats.f_files };
    FsAvailability { bytes, inodes }
}

/// Returns the available bytes and inodes of the runtime's image filesystem. Falls back to `root` if the
/// runtime reports no path that this process can see.
pub(crate) async fn image_fs_availability(images: &dyn ImageService, root: &Path) -> FsAvailability {
    let reported = image_fs_path(images).await;
    let root = root.to_owned();
    tokio::task::spawn_blocking(move || match reported {
        Some(path) if path.exists() => disk_availability(&path),
        _ => disk_availability(&root),
    })
    .await
    .unwrap_or_default()
}

async fn image_fs_path(images: &dyn ImageService) -> Option<PathBuf> {
    image_usage(images).await?.image_fs
}

/// Returns `None` if the runtime fails or does not answer in time.
async fn image_usage(images: &dyn ImageService) -> Option<ImageUsage> {
    match tokio::time::timeout(IMAGE_FS_TIMEOUT, images.usage()).await {
        Ok(Ok(usage)) => Some(usage),
        Ok(Err(error)) => {
            tracing::debug!(%error, "failed to query the runtime's filesystems, assuming the kubelet's");
            None
        }
        Err(_elapsed) => {
            tracing::debug!("timed out querying the runtime's filesystems, assuming the kubelet's");
            None
        }
    }
}

/// Reads the signals of nodefs, which holds `root`, and of imagefs. The other signals have no capacity.
pub(crate) async fn read_disk_signals(images: &dyn ImageService, root: &Path) -> SignalObservations {
    let image_fs = image_fs_path(images).await;
    let root = root.to_owned();
    tokio::task::spawn_blocking(move || measure_disks(&root, image_fs.as_deref())).await.unwrap_or_default()
}

fn measure_disks(root: &Path, image_fs: Option<&Path>) -> SignalObservations {
    let node_fs = disk_availability(root);

    // Two readings of a disk that is filling quickly would look like two disks.
    let image_fs = match image_fs {
        Some(path) if path.exists() && !are_on_same_filesystem(root, path) => disk_availability(path),
        _ => node_fs,
    };
    SignalObservations {
        node_fs_bytes: node_fs.bytes,
        node_fs_inodes: node_fs.inodes,
        image_fs_bytes: image_fs.bytes,
        image_fs_inodes: image_fs.inodes,
        ..SignalObservations::default()
    }
}

/// Returns whether two paths share their free space. Does blocking I/O.
pub(crate) fn are_on_same_filesystem(one: &Path, other: &Path) -> bool {
    if let Ok(one) = one.metadata()
        && let Ok(other) = other.metadata()
        && one.dev() == other.dev()
    {
        return true;
    }

    disk_availability(one).bytes.is_same_filesystem(disk_availability(other).bytes)
}

/// Returns the available bytes and inodes of the filesystem with the writable layers, if the runtime keeps them
/// apart from its images.
pub(crate) async fn container_fs_availability(images: &dyn ImageService) -> Option<FsAvailability> {
    let path = image_usage(images).await?.container_fs?;
    tokio::task::spawn_blocking(move || if path.exists() { Some(disk_availability(&path)) } else { None })
        .await
        .unwrap_or_default()
}

/// Returns the number of PIDs still available, and the kernel's PID limit.
pub(crate) fn pid_availability() -> Availability {
    let used = thread_count().unwrap_or_default();
    let capacity: u64 = read_trimmed("/proc/sys/kernel/pid_max").parse().unwrap_or_default();
    Availability { available: capacity.saturating_sub(used), capacity }
}

/// Returns the number of threads on the host, each of which takes a PID.
fn thread_count() -> Option<u64> {
    // The fourth field has the form `RUNNABLE/TOTAL`.
    let load = read_trimmed("/proc/loadavg");
    let (_runnable, total) = load.split_whitespace().nth(3)?.split_once('/')?;
    total.parse().ok()
}
