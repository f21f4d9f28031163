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
            let _ignored = report_step(&child_end, sys::unshare(others | Namespaces::NEWUSER))
                .and_then(|()| report_step(&child_end, set_sysctls(sysctls)));
        })?;
        drop(child_end);
        let result = Self::from_child(ids, child, &parent_end);
        let _killed = kill_process(child, Signal::KILL);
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
        channel.write_all(b"\n")?;
        read_step_result(channel).map(|()| Self { file, ids })
    }

    /// Idmaps a detached mount, so that host IDs starting at 0 appear as the pod's IDs.
    pub(super) fn idmap_mount(&self, mount: &OwnedFd) -> io::Result<()> {
        let add_context =
            |error| io::Error::other(format!("idmap, which its file system may not support: {error}"));
        sys::idmap_mount(mount.as_fd(), self.file.as_fd()).map_err(add_context)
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

/// Sends the result of a namespace setup step from the child process to the shim and, on success, waits for
/// the shim's signal to continue.
fn report_step(mut channel: &UnixStream, result: io::Result<()>) -> io::Result<()> {
    writeln!(channel, "{}", result.as_ref().err().map(ToString::to_string).unwrap_or_default())?;
    result.and_then(|()| channel.read_exact(&mut [0]))
}

fn read_step_result(channel: &UnixStream) -> io::Result<()> {
    let mut line = String::new();
    match (BufReader::new(channel).read_line(&mut line)?, line.trim()) {
        (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
        (_, "") => Ok(()),
        (_, error) => Err(io::Error::other(error)),
    }
}

/// Sets the sysctls, and retries failed ones as the namespace's root: IPC sysctls are writable by the host's
/// root in older kernels, and by the namespace's root in newer ones.
fn set_sysctls(sysctls: &[(String, String)]) -> io::Result<()> {
    let failed: Vec<_> = sysctls.iter().filter(|(name, value)| set_sysctl(name, value).is_err()).collect();
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    failed.into_iter().try_for_each(|(name, value)| set_sysctl(name, value))
}
