//! Bind-mounts the host's device nodes, for a runtime in a user namespace, which cannot create any.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use kube_node_host::oci::{Device, DeviceKind};
use rustix::fs::makedev;

use super::mounts;
use super::resolve::{PathKind, RootDir};
use crate::shim::sys::MountRecursion;

/// Bind-mounts the host's node of `device` at the device's path in the container.
pub(super) fn bind(root: &RootDir, device: &Device) -> io::Result<()> {
    let source = find_host_node(device).ok_or(io::ErrorKind::NotFound)?;
    let tree = mounts::clone_tree(&source, MountRecursion::Single)?;
    let target = root.create(&device.path, PathKind::File)?;
    mounts::attach(&tree, target.fd)
}

fn find_host_node(device: &Device) -> Option<PathBuf> {
    if is_node_of(device, &device.path) {
        return Some(device.path.clone());
    }
    kernel_path(device).filter(|path| is_node_of(device, path))
}

/// Returns the path that the kernel gives the device, which may differ from that in the container.
fn kernel_path(device: &Device) -> Option<PathBuf> {
    let class = match device.kind {
        DeviceKind::Block => "block",
        DeviceKind::Character => "char",
    };
    let uevent_file = format!("/sys/dev/{class}/{}:{}/uevent", device.major, device.minor);
    let uevent = fs::read_to_string(uevent_file).ok()?;
    let name = uevent.lines().find_map(|line| line.strip_prefix("DEVNAME="))?;
    Some(Path::new("/dev").join(name))
}

/// Returns whether the host's `path` is a device node with the type and numbers of `device`.
fn is_node_of(device: &Device, path: &Path) -> bool {
    let Ok(node) = fs::metadata(path) else { return false };
    let has_kind = match device.kind {
        DeviceKind::Block => node.file_type().is_block_device(),
        DeviceKind::Character => node.file_type().is_char_device(),
    };
    has_kind && node.rdev() == makedev(device.major, device.minor)
}
