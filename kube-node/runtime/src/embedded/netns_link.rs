//! Mounts a pod's network namespace a second time, outside the data directory.
//!
//! The agents of some network plugins run in pods themselves, and see only a well-known directory of the host,
//! such as `/run/netns`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::mount::{
    MountPropagationFlags, UnmountFlags, mount_bind, mount_bind_recursive, mount_change, unmount,
};

/// Returns the path for a sandbox's namespace. It has containerd's prefix, which the agents look for.
pub(super) fn path(dir: &Path, sandbox_id: &str) -> PathBuf {
    dir.join(format!("cni-{sandbox_id}"))
}

/// Mounts `netns` at `link`. A failure is only logged, and leaves no file at `link`.
pub(super) fn create(netns: &Path, link: &Path) {
    if let Err(error) = mount(netns, link) {
        tracing::warn!(
            link = %link.display(),
            %error,
            "failed to mount a network namespace, so network plugins get a path in the data directory instead"
        );
        remove(link);
    }
}

/// Unmounts and deletes `link`. A failure is only logged.
pub(super) fn remove(link: &Path) {
    // Each call removes one of the mounts at the path, and fails once there is none.
    while unmount(link, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}

    if let Err(error) = fs::remove_file(link)
        && link.exists()
    {
        tracing::warn!(
            link = %link.display(),
            %error,
            "failed to remove the mount point of a network namespace, leaving it behind"
        );
    }
}

fn mount(netns: &Path, link: &Path) -> io::Result<()> {
    if let Some(dir) = link.parent() {
        share_mounts(dir)?;
    }
    File::create_new(link)?;
    mount_bind(netns, link)?;
    Ok(())
}

/// Makes `dir` a shared mount, so that pods which mount it see later namespaces. `ip netns add` would otherwise mount
/// the directory over itself, and with it a copy of each namespace that can no longer be removed.
fn share_mounts(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;

    match mount_change(dir, MountPropagationFlags::SHARED) {
        Ok(()) => Ok(()),
        // The directory is not a mount point yet.
        Err(Errno::INVAL) => {
            mount_bind_recursive(dir, dir)?;
            mount_change(dir, MountPropagationFlags::SHARED)?;
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}
