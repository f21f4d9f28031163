//! Mounts `/sys/fs/cgroup` inside a container.

use std::io;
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
    let mount_point = mounts::resolve_mount_point(root, mount, PathKind::Directory)?;
    mounts::attach(&dir, mount_point).during(context)?;

    let mut access = MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    access.set(MountAttrFlags::MOUNT_ATTR_RDONLY, options.is_read_only());
    for (hierarchy, path) in hierarchies.v1_dirs(group) {
        bind_hierarchy(&dir, hierarchy, &path, access)
            .during(|| format!("mount cgroup {}", path.display()))?;
    }

    for (name, target) in hierarchies.v1_controller_dir_names() {
        // Ignore a failure to create the controller's symlink: an existing entry with that name is the
        // controller's hierarchy itself.
        let _ = symlinkat(target, &dir, name);
    }

    // The tmpfs can become read-only only once it has all its entries.
    mounts::add_attributes(dir.as_fd(), MountRecursion::Single, access).during(context)
}

fn tmpfs_options() -> MountOptions {
    MountOptions::parse(&["mode=755", "nosuid", "nodev", "noexec"].map(str::to_owned))
}

/// Bind-mounts the cgroup directory `group` in `dir`, under the name of its hierarchy.
fn bind_hierarchy(dir: &OwnedFd, hierarchy: &Path, group: &Path, access: MountAttrFlags) -> io::Result<()> {
    let Some(name) = hierarchy.file_name() else { return Ok(()) };
    let tree = mounts::clone_tree(group, MountRecursion::Recursive)?;
    mounts::add_attributes(tree.as_fd(), MountRecursion::Recursive, access)?;

    mkdirat(dir, name, Mode::from_raw_mode(0o755))?;
    let target = openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    mounts::attach(&tree, &target)
}
