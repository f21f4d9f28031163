//! Finds and removes the mounts of pods.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;

/// The subdirectories of the data directory under which every mount belongs to a pod.
const POD_MOUNT_DIRS: [&str; 4] = ["kubelet/pods", "kubelet/plugins", "sandboxes", "run/netns"];

/// Unmounts the pod mounts under the data directory, newest first. Other mounts stay, such as the disk that
/// holds the data directory.
pub(crate) fn unmount_pod_mounts(dir: &Path) -> Result<(), Failure> {
    let mounts = std::fs::read("/proc/self/mounts")?;
    for point in pod_mount_points(&mounts, dir).iter().rev() {
        rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH)
            .map_err(|error| format!("unmount {}: {error}", point.display()))?;
    }
    Ok(())
}

/// Parses the mount points from the contents of `/proc/self/mounts`.
pub(crate) fn mount_points(mounts: &[u8]) -> impl Iterator<Item = PathBuf> {
    let points =
        mounts.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').nth(1));
    points.map(|point| PathBuf::from(unescape(OsStr::from_bytes(point))))
}

fn pod_mount_points(mounts: &[u8], dir: &Path) -> Vec<PathBuf> {
    let mount_dirs = POD_MOUNT_DIRS.map(|mount_dir| dir.join(mount_dir));
    let is_pod_mount = |point: &PathBuf| {
        mount_dirs.iter().any(|mount_dir| point.starts_with(mount_dir) && point != mount_dir)
    };
    mount_points(mounts).filter(is_pod_mount).collect()
}

/// Decodes a `/proc/self/mounts` field, in which the kernel escapes spaces, tabs, newlines and backslashes as
/// a backslash and three octal digits.
fn unescape(text: &OsStr) -> OsString {
    let mut rest = text.as_bytes();
    let mut decoded = Vec::new();

    while let Some((first, after)) = rest.split_first() {
        let code = after.first_chunk::<3>().filter(|_| *first == b'\\');
        let code = code.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        decoded.push(code.unwrap_or(*first));
        rest = if code.is_some() { after.get(3..).unwrap_or_default() } else { after };
    }

    OsString::from_vec(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_clean_unmounts_only_pod_mounts() {
        let mounts = b"/dev/sdb /srv/my\\040state ext4 rw 0 0\n\
            /dev/sdc /srv/my\\040state/store ext4 rw 0 0\n\
            /dev/sdd /srv/my\\040state/kubelet/pods ext4 rw 0 0\n\
            tmpfs /srv/my\\040state/kubelet/pods/1/volumes/a tmpfs rw 0 0\n\
            overlay /srv/my\\040state/sandboxes/2/rootfs overlay rw 0 0\n\
            tmpfs /srv/my\\040state2/sandboxes/2/rootfs tmpfs rw 0 0\n";
        let found = pod_mount_points(mounts, Path::new("/srv/my state"));
        assert_eq!(
            found,
            ["/srv/my state/kubelet/pods/1/volumes/a", "/srv/my state/sandboxes/2/rootfs"].map(PathBuf::from)
        );
    }
}
