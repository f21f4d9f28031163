//! From the host's file system to the container's, in a mount namespace of its own.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use kube_node_host::cgroup::Hierarchies;
use kube_node_host::oci;
use kube_node_host::oci::{Hooks, Mount, Process, Propagation, Spec};
use rustix::mount::{MountAttrFlags, MountPropagationFlags, UnmountFlags, mount_change, unmount};
use rustix::process::{chdir, fchdir, pivot_root};
use rustix::thread::CapabilitySet;

use super::layers::Layers;
use super::mounts::{self, Options};
use super::resolve::{Kind, Root};
use super::{During, Result, cgroup_view, copy, credentials, devices, hooks, masks, terminal};
use crate::shim::protocol::Overlay;
use crate::shim::sys::{self, Depth, MountChange, Namespaces, change_mount};
use crate::shim::users::{self, UserNamespace};

/// What a root is built from.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) spec: &'a Spec,
    /// The folder whose sub-folders are image layers.
    pub(super) layers: &'a Path,
    pub(super) overlay: &'a Overlay,
    /// Where the layers are mounted before that becomes `/`.
    pub(super) rootfs: &'a Path,
    pub(super) hierarchies: &'a Hierarchies,
    pub(super) users: Option<&'a UserNamespace>,
    pub(super) hooks: &'a Hooks,
    /// The container's id and bundle, for its hooks.
    pub(super) id: &'a str,
    pub(super) bundle: &'a Path,
}

impl Plan<'_> {
    /// What hooks are told.
    pub(super) fn state(&self, status: &'static str) -> hooks::State<'_> {
        hooks::State { oci_version: &self.spec.oci_version, id: self.id, status, bundle: self.bundle }
    }
}

/// Builds the root and makes it this process's. Returns the two ends of the container's terminal, if it has one.
pub(super) fn enter(plan: &Plan<'_>) -> Result<Option<terminal::Terminal>> {
    let spec = plan.spec;
    let shared = shared_trees(&spec.mounts)?;
    cut_propagation()?;
    let layers = Layers::open(plan).during(|| "mount the image's layers".into())?;
    // What is made for a pod with a user namespace belongs to its root. Device nodes do not: they keep their owners of the host.
    let act_as = |id: fn(&UserNamespace) -> u32| {
        plan.users.map(id).map_or(Ok(()), users::act_as).during(|| "change user".into())
    };
    act_as(|users| users.ids.host_id)?;
    layers.mount_root(plan.overlay, plan.rootfs).during(|| format!("mount {}", plan.rootfs.display()))?;
    let root = Root::open(plan.rootfs).during(|| "open the root".into())?;
    for (mount, tree) in spec.mounts.iter().zip(shared) {
        place(plan, &layers, &root, mount, tree)?;
    }
    let terminal = furnish(&root, spec)?;
    root.make(&spec.process.cwd, Kind::Folder)
        .during(|| format!("create working directory {}", spec.process.cwd.display()))?;
    masks::protect(&root, &spec.linux.readonly_paths)?;
    masks::mask(&root, &spec.linux.masked_paths)?;
    act_as(|_| 0)?;
    hooks::run(&plan.hooks.create_container, &plan.state("creating"))?;
    switch(&root, spec).during(|| "change the root".into())?;
    Ok(terminal)
}

/// Copies of the trees whose mounts travel back to the host: taken while the mounts they come from still do.
fn shared_trees(mounts: &[Mount]) -> Result<Vec<Option<OwnedFd>>> {
    let tree = |mount: &Mount| {
        let options = Options::parse(&mount.options);
        if mount.kind != "bind" || options.propagation != Some(Propagation::Shared) {
            return Ok(None);
        }
        mounts::source(mount, &options).map(Some).during(|| format!("mount {}", mount.source.display()))
    };
    mounts.iter().map(tree).collect()
}

/// `shared` is the copy of a bind mount's source, where it had to be taken before propagation from the host was cut.
fn place(
    plan: &Plan<'_>,
    layers: &Layers,
    root: &Root,
    mount: &Mount,
    shared: Option<OwnedFd>,
) -> Result<()> {
    let options = Options::parse(&mount.options);
    let source = || {
        let tree = shared.map_or_else(|| mounts::source(mount, &options), Ok)?;
        plan.users.filter(|_| options.has(oci::ID_MAP)).map_or(Ok(()), |users| users.map(&tree))?;
        Ok(tree)
    };
    if options.has(oci::COPY_UP) {
        copy::up(root, mount)?;
    }
    match mount.kind.as_str() {
        "bind" => mounts::bind(root, mount, &options, source()),
        oci::IMAGE => mounts::bind(root, mount, &options, layers.image(mount, &options, plan.bundle)),
        "cgroup" => {
            cgroup_view::mount(root, mount, &options, plan.hierarchies, &plan.spec.linux.cgroups_path)
        }
        _ => mounts::filesystem(root, mount, &options),
    }
}

/// Devices and terminal, unless `/dev` is the host's: that has its own, and must not get ours.
fn furnish(root: &Root, spec: &Spec) -> Result<Option<terminal::Terminal>> {
    let is_hosts = |mount: &Mount| mount.destination == Path::new("/dev") && mount.kind == "bind";
    let foreign = spec.mounts.iter().any(is_hosts);
    if !foreign {
        devices::populate(root, &spec.linux.devices)?;
    }
    if !spec.process.terminal {
        return Ok(None);
    }
    let terminal = terminal::open(root.fd()).during(|| "open a terminal".into())?;
    if !foreign {
        terminal::show_as_console(root, &terminal).during(|| "mount /dev/console".into())?;
    }
    Ok(Some(terminal))
}

/// Gives up capabilities and the host's file system, for an empty one that cannot be written; `at` is any folder.
pub(in crate::shim) fn renounce(at: &Path) -> Result<()> {
    let what = || "detach the host's root file system".to_owned();
    sys::unshare(Namespaces::NEWNS).during(what)?;
    cut_propagation()?;
    let empty = masks::empty_folder().during(what)?;
    mounts::attach(&empty, Root::open(at).during(what)?.fd()).during(what)?;
    pivot(empty.as_fd()).during(what)?;
    credentials::apply(&Process { no_new_privileges: true, ..Process::default() }, CapabilitySet::empty())
}

/// Nothing mounted here may reach the host; what the host mounts still comes in, for the volumes that want it.
fn cut_propagation() -> Result<()> {
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)
        .during(|| "set the root's mount propagation".into())
}

/// Makes the mount that `root` is the top of `/`, and drops everything outside.
fn pivot(root: BorrowedFd<'_>) -> io::Result<()> {
    fchdir(root)?;
    // The old root lands on top of the new one, where `.` finds and removes it; no folder is needed for it.
    pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    Ok(chdir("/")?)
}

/// Makes the finished root `/`.
fn switch(root: &Root, spec: &Spec) -> io::Result<()> {
    if spec.root.readonly {
        mounts::restrict(root.fd(), Depth::One, MountAttrFlags::MOUNT_ATTR_RDONLY)?;
    }
    pivot(root.fd())?;
    let propagation = mounts::propagation_flag(spec.linux.rootfs_propagation.unwrap_or(Propagation::Private));
    change_mount(root.fd(), Depth::One, MountChange { attributes: 0, propagation })
}
