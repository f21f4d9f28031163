//! Creates the namespaces of rootless nodes and of named clusters, and checks that a host can run containers.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use kube_node_host::user_namespace;
use rustix::fs::{Mode, OFlags, open};
use rustix::mount::{
    FsOpenFlags, MountPropagationFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsopen,
    mount_change,
};

use super::sys::{MountAttrChange, MountRecursion, Namespaces, change_mount, unshare};
use crate::network::probe;

/// Moves this process, which must be single-threaded, into a new user namespace.
pub fn unshare_user() -> io::Result<()> {
    unshare(Namespaces::NEWUSER)
}

/// Moves this process into new mount, IPC and network namespaces. It still receives the host's mounts, and shares
/// its own with containers.
pub fn unshare_node() -> io::Result<()> {
    unshare(Namespaces::NEWNS | Namespaces::NEWIPC | Namespaces::NEWNET)?;
    for propagation in [MountPropagationFlags::DOWNSTREAM, MountPropagationFlags::SHARED] {
        mount_change("/", propagation | MountPropagationFlags::REC)?;
    }
    probe::loopback_up()
}

/// Moves this thread into new network, IPC and UTS namespaces.
pub fn unshare_net_ipc_uts() -> io::Result<()> {
    unshare(Namespaces::NEWNET | Namespaces::NEWIPC | Namespaces::NEWUTS)?;
    probe::loopback_up()
}

/// Makes this thread's next child the first process of a new PID namespace. The thread can start no more threads.
pub fn unshare_pids() -> io::Result<()> {
    unshare(Namespaces::NEWPID)
}

/// Moves this process into new mount and cgroup namespaces. None of its mounts propagates to the host.
pub fn unshare_mounts_and_cgroups() -> io::Result<()> {
    unshare(Namespaces::NEWNS | Namespaces::NEWCGROUP)?;
    Ok(mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

/// Makes a mount and those below it read-only.
pub fn make_read_only(mount_point: &Path) -> io::Result<()> {
    let mount = open(mount_point, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    change_mount(mount.as_fd(), MountRecursion::Recursive, MountAttrChange::READ_ONLY)
}

/// Creates a veth pair in a temporary network namespace.
pub fn probe_veth() -> io::Result<()> {
    let thread =
        std::thread::Builder::new().spawn(|| unshare(Namespaces::NEWNET).and_then(|()| probe::veth()))?;
    thread.join().map_err(|_| io::Error::other("the thread in the network namespace panicked"))?
}

/// Creates an overlay, without attaching it, whose writable layer is in the empty directory `dir`.
pub fn probe_overlay(dir: &Path) -> io::Result<()> {
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let opened = File::open(dir)?;
    for layer in ["lowerdir", "upperdir", "workdir"] {
        fs::create_dir(dir.join(layer))?;
        // The value of an option is limited to 255 bytes.
        fsconfig_set_string(&context, layer, format!("/proc/self/fd/{}/{layer}", opened.as_raw_fd()))?;
    }
    // Without `volatile`, closing the overlay would sync the whole file system.
    fsconfig_set_flag(&context, "volatile")?;
    if user_namespace::is_nested() {
        fsconfig_set_flag(&context, "userxattr")?;
    }
    Ok(fsconfig_create(&context)?)
}
