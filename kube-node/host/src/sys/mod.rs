//! The system calls that only Linux has. Elsewhere they fail with `ENOSYS`; simulated nodes make none of them.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod other;

#[cfg(target_os = "linux")]
pub use linux::{O_PATH, bind, chown, detach, inotify, mount, open_beneath, propagate};
#[cfg(not(target_os = "linux"))]
pub use other::{O_PATH, bind, chown, detach, inotify, mount, open_beneath, propagate};

/// What a path may cross on its way.
#[derive(Debug, Clone, Copy)]
pub enum Cross {
    Nothing,
    /// Mounts, and symlinks that stay beneath the folder.
    LinksAndMounts,
}

/// The propagation of a mount.
#[derive(Debug, Clone, Copy)]
pub enum Propagation {
    Private,
    Downstream,
}

/// The events of a folder that inotify reports.
#[derive(Debug, Clone, Copy)]
pub enum Events {
    /// A file appears or is written to.
    Writes,
    /// A name appears or goes.
    Names,
    /// A name appears or goes, or a written file is closed.
    Files,
}

/// `st_mode`, whose width differs between systems.
pub fn mode(st_mode: impl Into<u32>) -> u32 {
    st_mode.into()
}
