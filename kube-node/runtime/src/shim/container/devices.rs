//! Creates the device nodes and symlinks in a container's `/dev`.

use std::path::Path;

use kube_node_host::oci::{Device, DeviceKind};
use rustix::fs::{AtFlags, FileType, Gid, Mode, Uid, chownat, makedev, mknodat, symlinkat};
use rustix::io::Errno;
use rustix::process::umask;

use super::resolve::RootDir;
use super::{ErrorContext, Result};

/// A character device that every container has in its `/dev`.
struct DefaultDevice {
    name: &'static str,
    major: u32,
    minor: u32,
}

const DEFAULT_DEVICES: [DefaultDevice; 6] = [
    DefaultDevice { name: "null", major: 1, minor: 3 },
    DefaultDevice { name: "zero", major: 1, minor: 5 },
    DefaultDevice { name: "full", major: 1, minor: 7 },
    DefaultDevice { name: "random", major: 1, minor: 8 },
    DefaultDevice { name: "urandom", major: 1, minor: 9 },
    DefaultDevice { name: "tty", major: 5, minor: 0 },
];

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
    let result = create_nodes(root, devices);
    umask(old_umask);
    result?;

    if Path::new("/proc/kcore").exists() {
        create_symlink(root, Path::new("/dev/core"), "/proc/kcore")?;
    }
    for (name, target) in DEFAULT_SYMLINKS {
        create_symlink(root, &Path::new("/dev").join(name), target)?;
    }
    Ok(())
}

fn create_nodes(root: &RootDir, devices: &[Device]) -> Result<()> {
    let defaults = DEFAULT_DEVICES.map(|DefaultDevice { name, major, minor }| Device {
        path: Path::new("/dev").join(name),
        kind: DeviceKind::Character,
        major,
        minor,
        file_mode: 0o666,
        uid: 0,
        gid: 0,
    });
    for device in defaults.iter().chain(devices) {
        create_node(root, device)?;
    }
    Ok(())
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
        // A runtime in a user namespace cannot create device nodes.
        Err(Errno::PERM) => return super::host_device::bind(root, device).during(context),
        result => result.during(context)?,
    }

    let owner = Uid::from_raw(device.uid);
    let group = Gid::from_raw(device.gid);
    chownat(&dir, name, Some(owner), Some(group), AtFlags::SYMLINK_NOFOLLOW).during(context)
}

fn create_symlink(root: &RootDir, path: &Path, target: &str) -> Result<()> {
    let context = || format!("create symlink {}", path.display());
    let (dir, name) = root.create_parent(path).during(context)?;
    match symlinkat(target, &dir, name) {
        Err(Errno::EXIST) => Ok(()),
        result => result.during(context),
    }
}
