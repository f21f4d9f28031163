//! Creates the device nodes and symlinks in a container's `/dev`.

use std::path::Path;

use kube_node_host::oci::{Device, DeviceKind};
use rustix::fs::{AtFlags, FileType, Gid, Mode, Uid, chownat, makedev, mknodat, symlinkat};
use rustix::io::Errno;
use rustix::process::umask;

use super::resolve::RootDir;
use super::{ErrorContext, Result};

/// The default device nodes of every container, as `(name, major, minor)`.
const DEFAULT_DEVICES: [(&str, u32, u32); 6] =
    [("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];

/// The default symlinks in every container's `/dev`.
const DEFAULT_SYMLINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// Creates the default device nodes and symlinks, plus `devices`.
pub(super) fn populate(root: &RootDir, devices: &[Device]) -> Result<()> {
    // Clear the umask so that nodes are created with their exact mode. A later `chmod` could hit a different
    // file in a shared directory.
    let old_umask = umask(Mode::empty());
    let standard = DEFAULT_DEVICES.map(|(name, major, minor)| Device {
        path: Path::new("/dev").join(name),
        kind: DeviceKind::Character,
        major,
        minor,
        file_mode: 0o666,
        uid: 0,
        gid: 0,
    });
    let result = standard.iter().chain(devices).try_for_each(|device| create_node(root, device));
    umask(old_umask);
    result?;

    if Path::new("/proc/kcore").exists() {
        create_symlink(root, Path::new("/dev/core"), "/proc/kcore")?;
    }
    DEFAULT_SYMLINKS
        .iter()
        .try_for_each(|(name, target)| create_symlink(root, &Path::new("/dev").join(name), target))
}

fn create_node(root: &RootDir, device: &Device) -> Result<()> {
    let context = || format!("create device {}", device.path.display());
    let kind = match device.kind {
        DeviceKind::Block => FileType::BlockDevice,
        DeviceKind::Character => FileType::CharacterDevice,
    };
    let mode = Mode::from_raw_mode(device.file_mode & 0o777);
    let (dir, name) = root.create_parent(&device.path).during(context)?;
    match mknodat(&dir, name, kind, mode, makedev(device.major, device.minor)) {
        Err(Errno::EXIST) => return Ok(()),
        Err(Errno::PERM) => return super::host_device::bind(root, device).during(context),
        result => result.during(context)?,
    }
    let owner = (Some(Uid::from_raw(device.uid)), Some(Gid::from_raw(device.gid)));
    chownat(&dir, name, owner.0, owner.1, AtFlags::SYMLINK_NOFOLLOW).during(context)
}

fn create_symlink(root: &RootDir, path: &Path, target: &str) -> Result<()> {
    let context = || format!("create symlink {}", path.display());
    let (dir, name) = root.create_parent(path).during(context)?;
    match symlinkat(target, &dir, name) {
        Err(Errno::EXIST) => Ok(()),
        result => result.during(context),
    }
}
