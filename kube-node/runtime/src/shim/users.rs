//! A pod's user namespace.
//!
//! The shim stays in the host's user namespace, so that it can mount and create device nodes for containers,
//! which enter the pod's user namespace as their last step. The pod's network, IPC and UTS namespaces must be
//! owned by that user namespace, so a child process creates all four and the shim joins those three.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

use kube_node_seam::IdRange;
use rustix::process::{Gid, Pid, Signal, Uid, WaitOptions, kill_process, waitpid};
use rustix::thread::{
    LinkNameSpaceType, capabilities, move_into_link_name_space, set_capabilities, set_thread_res_gid,
    set_thread_res_uid,
};

use super::entry::set_sysctl;
use super::sys::{self, Namespaces};

/// A handle that keeps a user namespace alive until dropped.
#[derive(Debug)]
pub(super) struct UserNamespace {
    file: File,
    pub(super) ids: IdRange,
}

impl UserNamespace {
    /// Creates the user namespace together with the namespaces `others`, which this process joins, and sets
    /// their sysctls. IDs in sysctl values are relative to the pod's user namespace.
    pub(super) fn create(ids: IdRange, others: Namespaces, sysctls: &[(String, String)]) -> io::Result<Self> {
        let (parent_end, child_end) = UnixStream::pair()?;
        let child = sys::fork(|| {
            // The shim learns of a failure through the channel.
            let _ = run_child(&child_end, others, sysctls);
        })?;
        drop(child_end);

        let result = Self::from_child(ids, child, &parent_end);
        // Ignore the error: a child that failed has exited already.
        let _ = kill_process(child, Signal::KILL);
        waitpid(Some(child), WaitOptions::empty())?;
        result.map_err(|error| io::Error::other(format!("user namespace: {error}")))
    }

    fn from_child(ids: IdRange, child: Pid, mut channel: &UnixStream) -> io::Result<Self> {
        let proc_path = |name: &str| format!("/proc/{}/{name}", child.as_raw_pid());
        read_step_result(channel)?;
        for map in ["uid_map", "gid_map"] {
            fs::write(proc_path(map), format!("0 {} {}", ids.host_id, ids.length))?;
        }
        for kind in ["ns/net", "ns/ipc", "ns/uts"] {
            move_into_link_name_space(File::open(proc_path(kind))?.as_fd(), None)?;
        }
        let file = File::open(proc_path("ns/user"))?;

        // The IDs are mapped, so the child can go on to set the sysctls.
        channel.write_all(b"\n")?;
        read_step_result(channel)?;
        Ok(Self { file, ids })
    }

    /// Idmaps a detached mount, so that host IDs starting at 0 appear as the pod's IDs.
    pub(super) fn idmap_mount(&self, mount: &OwnedFd) -> io::Result<()> {
        sys::idmap_mount(mount.as_fd(), self.file.as_fd()).map_err(|error| {
            io::Error::other(format!("idmap, which its file system may not support: {error}"))
        })
    }

    /// Moves this process into the user namespace, which drops all its privileges on the host.
    pub(super) fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::User))?)
    }
}

/// Switches the effective UID and GID of this root process to `id` but keeps all capabilities, so that new
/// files get that owner. An `id` of 0 switches back.
pub(super) fn set_effective_ids(id: u32) -> io::Result<()> {
    set_thread_res_gid(Gid::ROOT, Gid::from_raw(id), Gid::ROOT)?;
    set_thread_res_uid(Uid::ROOT, Uid::from_raw(id), Uid::ROOT)?;
    let mut sets = capabilities(None)?;
    sets.effective = sets.permitted;
    Ok(set_capabilities(None, sets)?)
}

/// The child's part of [`UserNamespace::create`].
fn run_child(channel: &UnixStream, others: Namespaces, sysctls: &[(String, String)]) -> io::Result<()> {
    report_step(channel, sys::unshare(others | Namespaces::NEWUSER))?;
    report_step(channel, set_sysctls(sysctls))
}

/// Sends the result of a namespace setup step from the child process to the shim and, on success, waits for
/// the shim's signal to continue. The result is one line: the error's message, or empty for success.
fn report_step(mut channel: &UnixStream, result: io::Result<()>) -> io::Result<()> {
    let message = match &result {
        Ok(()) => String::new(),
        Err(error) => error.to_string(),
    };
    writeln!(channel, "{message}")?;

    result?;
    channel.read_exact(&mut [0])
}

fn read_step_result(channel: &UnixStream) -> io::Result<()> {
    let mut line = String::new();
    let length = BufReader::new(channel).read_line(&mut line)?;
    if length == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    match line.trim() {
        "" => Ok(()),
        message => Err(io::Error::other(message)),
    }
}

/// Sets the sysctls, and retries failed ones as the namespace's root: IPC sysctls are writable by the host's
/// root in older kernels, and by the namespace's root in newer ones.
fn set_sysctls(sysctls: &[(String, String)]) -> io::Result<()> {
    let mut failed = Vec::new();
    for (name, value) in sysctls {
        if set_sysctl(name, value).is_err() {
            failed.push((name, value));
        }
    }

    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    for (name, value) in failed {
        set_sysctl(name, value)?;
    }
    Ok(())
}
