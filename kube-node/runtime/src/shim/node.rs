//! Creates the namespaces of a rootless node, and checks that a host can run containers.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use kube_node_host::user_namespace;
use rustix::mount::{
    FsOpenFlags, MountPropagationFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsopen,
    mount_change,
};

use super::sys::{Namespaces, unshare};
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
