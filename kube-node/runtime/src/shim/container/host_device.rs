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

pub(super) fn bind(root: &RootDir, device: &Device) -> io::Result<()> {
    let mut candidates = [device.path.clone()].into_iter().chain(kernel_path(device));
    let source = candidates.find(|path| is_node_of(device, path)).ok_or(io::ErrorKind::NotFound)?;
    let tree = mounts::clone_tree(&source, MountRecursion::Single)?;
    mounts::attach(&tree, root.create(&device.path, PathKind::File)?.fd)
}

/// Returns the path that the kernel gives the device, which may differ from that in the container.
fn kernel_path(Device { kind, major, minor, .. }: &Device) -> Option<PathBuf> {
    let class = if *kind == DeviceKind::Block { "block" } else { "char" };
    let uevent = fs::read_to_string(format!("/sys/dev/{class}/{major}:{minor}/uevent")).ok()?;
    Some(Path::new("/dev").join(uevent.lines().find_map(|line| line.strip_prefix("DEVNAME="))?))
}

fn is_node_of(device: &Device, path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|node| {
        let has_kind = match device.kind {
            DeviceKind::Block => node.file_type().is_block_device(),
            DeviceKind::Character => node.file_type().is_char_device(),
        };
        has_kind && node.rdev() == makedev(device.major, device.minor)
    })
}
