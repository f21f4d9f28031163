//! Creates mounts detached, configures them while they are unreachable, and attaches them to targets resolved
//! under the rootfs.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use kube_node_host::oci::{Mount, Propagation};
use kube_node_host::user_namespace;
use rustix::fs::{CWD, FileType, PROC_SUPER_MAGIC, fstat, fstatfs};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, move_mount, open_tree,
};

use super::resolve::{PathKind, RootDir};
use super::{ErrorContext, Result, SetupError};
use crate::shim::sys::{MountAttrChange, MountRecursion, change_mount};

/// The parsed options of a mount.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MountOptions {
    /// The attributes of the top mount.
    attributes: MountAttrFlags,
    /// The attributes that also apply to submounts.
    recursive_attributes: MountAttrFlags,
    pub(super) propagation: Option<Propagation>,
    /// Whether a bind mount is non-recursive, leaving out the source's submounts.
    non_recursive: bool,
    /// The filesystem-specific options.
    data: Vec<(String, Option<String>)>,
}

impl Default for MountOptions {
    fn default() -> Self {
        Self {
            attributes: MountAttrFlags::empty(),
            recursive_attributes: MountAttrFlags::empty(),
            propagation: None,
            non_recursive: false,
            data: Vec::new(),
        }
    }
}

impl MountOptions {
    const ATTRIBUTES: [(&str, MountAttrFlags); 8] = [
        ("ro", MountAttrFlags::MOUNT_ATTR_RDONLY),
        ("nosuid", MountAttrFlags::MOUNT_ATTR_NOSUID),
        ("nodev", MountAttrFlags::MOUNT_ATTR_NODEV),
        ("noexec", MountAttrFlags::MOUNT_ATTR_NOEXEC),
        ("noatime", MountAttrFlags::MOUNT_ATTR_NOATIME),
        ("strictatime", MountAttrFlags::MOUNT_ATTR_STRICTATIME),
        ("nodiratime", MountAttrFlags::MOUNT_ATTR_NODIRATIME),
        ("nosymfollow", MountAttrFlags::MOUNT_ATTR_NOSYMFOLLOW),
    ];
    /// Options that are already the default and are ignored. Applying `rw` explicitly would override a
    /// read-only host mount.
    const DEFAULTS: [&str; 6] = ["rw", "suid", "dev", "exec", "relatime", "rbind"];

    pub(super) fn parse(options: &[String]) -> Self {
        let mut parsed = Self::default();
        for option in options {
            parsed.add(option);
        }
        parsed
    }

    fn add(&mut self, option: &str) {
        if let Some((_, attribute)) = Self::ATTRIBUTES.iter().find(|(name, _)| *name == option) {
            self.attributes |= *attribute;
            return;
        }
        match option {
            "bind" => self.non_recursive = true,
            "rro" => self.recursive_attributes |= MountAttrFlags::MOUNT_ATTR_RDONLY,
            "private" | "rprivate" => self.propagation = Some(Propagation::Private),
            "slave" | "rslave" => self.propagation = Some(Propagation::Slave),
            "shared" | "rshared" => self.propagation = Some(Propagation::Shared),
            key if Self::DEFAULTS.contains(&key) => {}
            other => self.data.push(match other.split_once('=') {
                Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                None => (other.to_owned(), None),
            }),
        }
    }

    /// Returns whether the filesystem-specific option `name` is present.
    pub(super) fn has(&self, name: &str) -> bool {
        self.data.iter().any(|(key, _)| key == name)
    }

    /// Returns the value of a filesystem-specific option, or an empty string.
    pub(super) fn value(&self, name: &str) -> &str {
        self.data
            .iter()
            .find(|(key, _)| key == name)
            .and_then(|(_, value)| value.as_deref())
            .unwrap_or_default()
    }

    /// Whether the mount is read-only.
    pub(super) fn is_read_only(&self) -> bool {
        (self.attributes | self.recursive_attributes).contains(MountAttrFlags::MOUNT_ATTR_RDONLY)
    }
}

/// Clones the host's mount tree at `path` as a detached mount.
pub(super) fn clone_tree(path: &Path, depth: MountRecursion) -> io::Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    flags.set(OpenTreeFlags::AT_RECURSIVE, depth == MountRecursion::Recursive);
    Ok(open_tree(CWD, path, flags)?)
}

/// Clones the host source of a bind mount as a detached mount.
pub(super) fn clone_bind_source(mount: &Mount, options: &MountOptions) -> io::Result<OwnedFd> {
    clone_tree(
        &mount.source,
        if options.non_recursive { MountRecursion::Single } else { MountRecursion::Recursive },
    )
}

/// Clones the mount tree at an open file descriptor as a detached mount.
pub(super) fn clone_at(fd: BorrowedFd<'_>, depth: MountRecursion) -> io::Result<OwnedFd> {
    let mut flags =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    flags.set(OpenTreeFlags::AT_RECURSIVE, depth == MountRecursion::Recursive);
    Ok(open_tree(fd, "", flags)?)
}

/// Creates a new filesystem as a detached mount.
pub(super) fn new_filesystem(kind: &str, source: &Path, options: &MountOptions) -> io::Result<OwnedFd> {
    let context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "source", source)?;
    for (name, value) in &options.data {
        match value {
            Some(value) => fsconfig_set_string(&context, name.as_str(), value.as_str())?,
            None => fsconfig_set_flag(&context, name.as_str())?,
        }
    }
    fsconfig_create(&context)?;
    let attributes = options.attributes | options.recursive_attributes;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
}

/// Attaches a detached mount on top of `target`.
pub(super) fn attach(mount: &OwnedFd, target: impl AsFd) -> io::Result<()> {
    let both = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(mount, "", target, "", both)?)
}

/// Adds `MOUNT_ATTR_*` flags to a mount.
pub(super) fn add_attributes(
    mount: BorrowedFd<'_>,
    depth: MountRecursion,
    attributes: MountAttrFlags,
) -> io::Result<()> {
    change_mount(mount, depth, MountAttrChange { attributes, propagation: None })
}

/// Applies the options to the detached bind mount `tree` and attaches it at its destination.
pub(super) fn bind(
    root: &RootDir,
    mount: &Mount,
    options: &MountOptions,
    tree: io::Result<OwnedFd>,
) -> Result<()> {
    let context = || format!("mount {} at {}", mount.source.display(), mount.destination.display());
    let tree = tree.during(context)?;
    change_tree(&tree, options).during(context)?;
    let is_dir = FileType::from_raw_mode(fstat(&tree).during(context)?.st_mode) == FileType::Directory;
    let kind = if is_dir { PathKind::Directory } else { PathKind::File };
    let target = resolve_mount_point(root, mount, kind)?;
    attach(&tree, &target).during(context)
}

fn change_tree(tree: &OwnedFd, options: &MountOptions) -> io::Result<()> {
    let propagation = options.propagation.unwrap_or(Propagation::Private);
    let all = MountAttrChange { attributes: options.recursive_attributes, propagation: Some(propagation) };
    change_mount(tree.as_fd(), MountRecursion::Recursive, all)?;

    if options.attributes.is_empty() {
        return Ok(());
    }
    add_attributes(tree.as_fd(), MountRecursion::Single, options.attributes)
}

/// Mounts a new filesystem at its destination.
pub(super) fn mount_filesystem(root: &RootDir, mount: &Mount, options: &MountOptions) -> Result<()> {
    let context = || format!("mount {} at {}", mount.kind, mount.destination.display());
    let fresh = match new_filesystem(&mount.kind, &mount.source, options) {
        Err(error) if mount.kind == "sysfs" && is_denied_in_user_namespace(&error) => clone_sysfs(),
        created => created,
    };

    let fresh = fresh.during(context)?;
    let target = resolve_mount_point(root, mount, PathKind::Directory)?;
    attach(&fresh, &target).during(context)
}

fn is_denied_in_user_namespace(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied && user_namespace::is_nested()
}

/// Clones the node's `/sys`, read-only. A user namespace gets no new sysfs if that would reveal what a mount covers.
fn clone_sysfs() -> io::Result<OwnedFd> {
    let tree = clone_tree("/sys".as_ref(), MountRecursion::Recursive)?;
    change_tree(&tree, &MountOptions::parse(&["rro".to_owned()]))?;
    Ok(tree)
}

/// Resolves a mount point, creating it if it is missing.
pub(super) fn resolve_mount_point(root: &RootDir, mount: &Mount, kind: PathKind) -> Result<OwnedFd> {
    let destination = mount.destination.as_path();
    let context = || format!("mount point {}", destination.display());
    let found = root.create(destination, kind).during(context)?;

    // Reject a symlink at the mount point of procfs or sysfs, which would let the image control what the
    // container's processes see there.
    let is_kernel_fs = matches!(mount.kind.as_str(), "proc" | "sysfs") || destination == Path::new("/proc");
    if is_kernel_fs && found.followed_symlink {
        return Err(SetupError::MountPointIsSymlink { path: destination.to_owned() });
    }

    let found_stat = fstat(&found.fd).during(context)?;
    let root_stat = fstat(root.fd()).during(context)?;
    if found_stat.st_dev == root_stat.st_dev && found_stat.st_ino == root_stat.st_ino {
        return Err(SetupError::MountPointIsRoot { path: destination.to_owned() });
    }

    // A file directly in `/proc` may be mounted over, as lxcfs does, but per-process and kernel directories
    // may not.
    let in_proc = fstatfs(&found.fd).during(context)?.f_type == PROC_SUPER_MAGIC;
    let is_top_level_file =
        destination.parent() == Some(Path::new("/proc")) && kind == PathKind::File && !found.followed_symlink;
    if in_proc && !is_top_level_file && !is_kernel_fs {
        return Err(SetupError::MountPointInProc { path: destination.to_owned() });
    }
    Ok(found.fd)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(options: &[&str], expected: &MountOptions) {
        let options: Vec<String> = options.iter().map(|option| (*option).to_owned()).collect();
        assert_eq!(MountOptions::parse(&options), *expected);
    }

    #[test]
    fn mount_options_parse_into_flags_propagation_and_data() {
        let read_only = MountAttrFlags::MOUNT_ATTR_RDONLY;
        check(&["rbind", "rw"], &MountOptions::default());
        check(
            &["bind", "ro"],
            &MountOptions { attributes: read_only, non_recursive: true, ..MountOptions::default() },
        );
        check(
            &["nosuid", "strictatime", "mode=755", "newinstance"],
            &MountOptions {
                attributes: MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_STRICTATIME,
                data: vec![("mode".into(), Some("755".into())), ("newinstance".into(), None)],
                ..MountOptions::default()
            },
        );
        check(
            &["rbind", "rslave", "rro"],
            &MountOptions {
                recursive_attributes: read_only,
                propagation: Some(Propagation::Slave),
                ..MountOptions::default()
            },
        );
        assert!(MountOptions { recursive_attributes: read_only, ..MountOptions::default() }.is_read_only());
        assert!(!MountOptions::default().is_read_only());
    }
}
