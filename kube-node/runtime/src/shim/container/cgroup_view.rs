//! Mounts `/sys/fs/cgroup` inside a container.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::oci::Mount;
use rustix::fs::{Mode, OFlags, mkdirat, openat, symlinkat};
use rustix::mount::MountAttrFlags;

use super::mounts::{self, MountOptions};
use super::resolve::{PathKind, RootDir};
use super::{ErrorContext, Result};
use crate::shim::sys::MountRecursion;

/// Mounts the container's view of its cgroups. With cgroup v2 that is the hierarchy as seen from its cgroup
/// namespace. With v1, which long lacked namespaces, it is a tmpfs with the container's own cgroup from each
/// hierarchy.
pub(super) fn mount(
    root: &RootDir,
    mount: &Mount,
    options: &MountOptions,
    hierarchies: &CgroupHierarchies,
    group: &str,
) -> Result<()> {
    if hierarchies.is_unified() {
        let unified = Mount { kind: "cgroup2".to_owned(), ..mount.clone() };
        return mounts::mount_filesystem(root, &unified, options);
    }
    let context = || format!("mount {}", mount.destination.display());
    let dir = mounts::new_filesystem("tmpfs", &mount.source, &tmpfs_options()).during(context)?;
    mounts::attach(&dir, &mounts::resolve_mount_point(root, mount, PathKind::Directory)?).during(context)?;
    let mut access = MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    access.set(MountAttrFlags::MOUNT_ATTR_RDONLY, options.is_read_only());
    for (hierarchy, path) in hierarchies.v1_dirs(group) {
        bind_hierarchy(&dir, hierarchy, &path, access)?;
    }
    for (name, target) in hierarchies.v1_controller_dir_names() {
        // Ignore a failure to create the controller's symlink: an existing entry with that name is the
        // controller's hierarchy itself.
        let _exists = symlinkat(target, &dir, name);
    }
    mounts::add_attributes(dir.as_fd(), MountRecursion::Single, access).during(context)
}

fn tmpfs_options() -> MountOptions {
    MountOptions::parse(&["mode=755", "nosuid", "nodev", "noexec"].map(str::to_owned))
}

fn bind_hierarchy(dir: &OwnedFd, hierarchy: &Path, group: &Path, access: MountAttrFlags) -> Result<()> {
    let context = || format!("mount cgroup {}", group.display());
    let Some(name) = hierarchy.file_name() else { return Ok(()) };
    let tree = mounts::clone_tree(group, MountRecursion::Recursive).during(context)?;
    mounts::add_attributes(tree.as_fd(), MountRecursion::Recursive, access).during(context)?;
    mkdirat(dir, name, Mode::from_raw_mode(0o755)).during(context)?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let target = openat(dir, name, flags, Mode::empty()).during(context)?;
    mounts::attach(&tree, &target).during(context)
}
