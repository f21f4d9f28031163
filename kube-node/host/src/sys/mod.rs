//! Linux-only system calls. On other platforms they fail with `ENOSYS`; simulated nodes never call them.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod other;

#[cfg(target_os = "linux")]
pub use linux::{
    O_PATH, bind, chown, detach, inotify, mount, open_beneath, propagate, remount, reset_cpu_affinity,
};
#[cfg(not(target_os = "linux"))]
pub use other::{
    O_PATH, bind, chown, detach, inotify, mount, open_beneath, propagate, remount, reset_cpu_affinity,
};

/// Whether path resolution may follow symlinks and cross mount points.
#[derive(Debug, Clone, Copy)]
pub enum PathResolutionMode {
    /// Path resolution fails at any symlink or mount point.
    Strict,
    /// Path resolution may cross mount points, and follow symlinks that stay beneath the directory.
    LinksAndMounts,
}

/// A mount propagation mode.
#[derive(Debug, Clone, Copy)]
pub enum Propagation {
    Private,
    Downstream,
    Shared,
}

/// The set of directory events that an inotify watch reports.
#[derive(Debug, Clone, Copy)]
pub enum InotifyEvents {
    /// A file is created, moved in or modified.
    Writes,
    /// An entry is created, renamed or deleted.
    Names,
    /// An entry is created, renamed or deleted, or a file is closed after writing.
    Files,
}

/// Converts `st_mode`, whose width differs between platforms, to `u32`.
pub fn mode(st_mode: impl Into<u32>) -> u32 {
    st_mode.into()
}
