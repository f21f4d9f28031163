//! Builds a container's rootfs in its own mount namespace and pivots into it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::oci;
use kube_node_host::oci::{Mount, Process, Propagation, Spec};
use rustix::mount::{MountAttrFlags, MountPropagationFlags, UnmountFlags, mount_change, unmount};
use rustix::process::{Pid, chdir, fchdir, getpid, pivot_root};
use rustix::thread::CapabilitySet;

use super::channel::{StartupChannel, StartupMessage};
use super::hooks::OciStatus;
use super::layers::LayersDir;
use super::mounts::{self, MountOptions};
use super::resolve::{PathKind, RootDir};
use super::{ErrorContext, Result, cgroup_view, copy, credentials, devices, hooks, masks, terminal};
use crate::shim::protocol::Overlay;
use crate::shim::sys::{self, MountAttrChange, MountRecursion, Namespaces, change_mount};
use crate::shim::users::{self, UserNamespace};

/// The inputs for building a container's rootfs.
#[derive(Debug)]
pub(super) struct RootfsConfig<'a> {
    pub(super) spec: &'a Spec,
    /// The directory whose subdirectories are the image layers.
    pub(super) layers: &'a Path,
    pub(super) overlay: &'a Overlay,
    /// The mount point of the overlay before it becomes `/`.
    pub(super) rootfs: &'a Path,
    pub(super) hierarchies: &'a CgroupHierarchies,
    pub(super) users: Option<&'a UserNamespace>,
    pub(super) node: &'a hooks::NodeNamespaces,
    /// The container's ID and bundle directory, which are passed to its hooks.
    pub(super) id: &'a str,
    pub(super) bundle: &'a Path,
}

impl RootfsConfig<'_> {
    /// Returns the OCI state that is passed to hooks.
    pub(super) fn oci_state(&self, status: OciStatus, pid: Pid) -> hooks::OciState<'_> {
        let pid = Some(pid.as_raw_pid());
        hooks::OciState { oci_version: &self.spec.oci_version, id: self.id, status, bundle: self.bundle, pid }
    }
}

/// Builds the rootfs and pivots into it. Returns the container's pty, if it has one.
pub(super) fn enter(plan: &RootfsConfig<'_>, channel: &StartupChannel) -> Result<Option<terminal::PtyPair>> {
    let spec = plan.spec;
    let shared = clone_shared_mounts(&spec.mounts)?;
    make_root_rslave()?;
    let layers = LayersDir::open(plan).during(|| "mount the image's layers".into())?;

    // In a user namespace, create files as the pod's root user. Device nodes are the exception and keep their
    // host owners.
    if let Some(namespace) = plan.users {
        users::set_effective_ids(namespace.ids.host_id).during(|| "change user".into())?;
    }

    layers.mount_root(plan.overlay, plan.rootfs).during(|| format!("mount {}", plan.rootfs.display()))?;
    let root = RootDir::open(plan.rootfs).during(|| "open the root".into())?;
    for (mount, tree) in spec.mounts.iter().zip(shared) {
        apply_mount(plan, &layers, &root, mount, tree)?;
    }

    let terminal = set_up_dev(&root, spec)?;
    root.create(&spec.process.cwd, PathKind::Directory)
        .during(|| format!("create working directory {}", spec.process.cwd.display()))?;
    masks::make_read_only(&root, &spec.linux.readonly_paths)?;
    masks::mask(&root, &spec.linux.masked_paths)?;

    if plan.users.is_some() {
        users::set_effective_ids(0).during(|| "change user".into())?;
    }

    // The `createRuntime` hooks belong in the node's namespaces, so the shim runs them while this process waits.
    if !spec.hooks.create_runtime.is_empty() {
        channel.send(&StartupMessage::Created).during(|| "request the createRuntime hooks".into())?;
        channel.receive_outcome()?;
    }
    // The `createContainer` hooks are host binaries, which are out of reach after the pivot.
    hooks::run(&spec.hooks.create_container, &plan.oci_state(OciStatus::Creating, getpid()))?;

    switch_root(&root, spec).during(|| "change the root".into())?;
    Ok(terminal)
}

/// Clones the sources of `rshared` bind mounts, which must happen before propagation to the host is cut. The
/// result has one entry for each mount.
fn clone_shared_mounts(mounts: &[Mount]) -> Result<Vec<Option<OwnedFd>>> {
    mounts.iter().map(clone_if_shared).collect()
}

fn clone_if_shared(mount: &Mount) -> Result<Option<OwnedFd>> {
    let options = MountOptions::parse(&mount.options);
    if mount.kind != "bind" || options.propagation != Some(Propagation::Shared) {
        return Ok(None);
    }
    let tree =
        mounts::clone_bind_source(mount, &options).during(|| format!("mount {}", mount.source.display()))?;
    Ok(Some(tree))
}

/// Returns the source of a bind mount as a detached mount, idmapped if its options ask for that.
fn bind_source(
    mount: &Mount,
    options: &MountOptions,
    shared: Option<OwnedFd>,
    users: Option<&UserNamespace>,
) -> io::Result<OwnedFd> {
    let tree = match shared {
        Some(tree) => tree,
        None => mounts::clone_bind_source(mount, options)?,
    };
    if let Some(users) = users
        && options.has(oci::ID_MAP)
    {
        users.idmap_mount(&tree)?;
    }
    Ok(tree)
}

/// Applies one mount of the spec. `shared` is the bind source, if it had to be cloned before propagation was cut.
fn apply_mount(
    plan: &RootfsConfig<'_>,
    layers: &LayersDir,
    root: &RootDir,
    mount: &Mount,
    shared: Option<OwnedFd>,
) -> Result<()> {
    let options = MountOptions::parse(&mount.options);
    if options.has(oci::COPY_UP) {
        copy::copy_up(root, mount)?;
    }

    match mount.kind.as_str() {
        "bind" => mounts::bind(root, mount, &options, bind_source(mount, &options, shared, plan.users)),
        oci::IMAGE_MOUNT_TYPE => {
            mounts::bind(root, mount, &options, layers.image_volume(mount, &options, plan.bundle))
        }
        "cgroup" => {
            cgroup_view::mount(root, mount, &options, plan.hierarchies, &plan.spec.linux.cgroups_path)
        }
        _ => mounts::mount_filesystem(root, mount, &options),
    }
}

/// Creates the device nodes and the pty. A `/dev` that is bind-mounted from the host is left unmodified.
fn set_up_dev(root: &RootDir, spec: &Spec) -> Result<Option<terminal::PtyPair>> {
    let has_host_dev =
        spec.mounts.iter().any(|mount| mount.destination == Path::new("/dev") && mount.kind == "bind");
    if !has_host_dev {
        devices::populate(root, &spec.linux.devices)?;
    }
    if !spec.process.terminal {
        return Ok(None);
    }
    let terminal = terminal::open(root.fd()).during(|| "open a terminal".into())?;
    if !has_host_dev {
        terminal::mount_console(root, &terminal).during(|| "mount /dev/console".into())?;
    }
    Ok(Some(terminal))
}

/// Drops all capabilities and pivots from the host filesystem to an empty read-only one. `at` can be any directory.
pub(in crate::shim) fn drop_privileges_and_rootfs(at: &Path) -> Result<()> {
    let context = || "detach the host's root file system".to_owned();
    sys::unshare(Namespaces::NEWNS).during(context)?;
    make_root_rslave()?;
    let empty = masks::empty_tmpfs().during(context)?;
    mounts::attach(&empty, RootDir::open(at).during(context)?.fd()).during(context)?;
    pivot(empty.as_fd()).during(context)?;
    credentials::apply(&Process { no_new_privileges: true, ..Process::default() }, CapabilitySet::empty())
}

/// Makes `/` `rslave`, so that no mount leaks to the host while host mounts still reach `HostToContainer` volumes.
fn make_root_rslave() -> Result<()> {
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)
        .during(|| "set the root's mount propagation".into())
}

/// Makes the mount at `root` the root filesystem, and detaches everything outside it.
fn pivot(root: BorrowedFd<'_>) -> io::Result<()> {
    fchdir(root)?;
    // `pivot_root(".", ".")` stacks the old root on top of the new one, where it can be unmounted without a
    // temporary directory.
    pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    Ok(chdir("/")?)
}

/// Pivots into the finished rootfs, applying its read-only and propagation settings.
fn switch_root(root: &RootDir, spec: &Spec) -> io::Result<()> {
    if spec.root.readonly {
        mounts::add_attributes(root.fd(), MountRecursion::Single, MountAttrFlags::MOUNT_ATTR_RDONLY)?;
    }
    pivot(root.fd())?;
    let propagation = spec.linux.rootfs_propagation.unwrap_or(Propagation::Private);
    let change = MountAttrChange { attributes: MountAttrFlags::empty(), propagation: Some(propagation) };
    change_mount(root.fd(), MountRecursion::Single, change)
}
