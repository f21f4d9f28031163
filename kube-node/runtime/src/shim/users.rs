//! A pod's user namespace.
//!
//! The supervisor stays in the host's, so that it can mount and make devices for containers, which enter the pod's as their last step. The pod's network,
//! IPC and UTS namespaces have to belong to it, so a child makes them all and the supervisor joins those three.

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

/// A user namespace that lives as long as this value.
#[derive(Debug)]
pub(super) struct UserNamespace {
    file: File,
    pub(super) ids: IdRange,
}

impl UserNamespace {
    /// Makes it with these other namespaces, which this process joins, and sets their sysctls, whose IDs are the pod's.
    pub(super) fn create(ids: IdRange, others: Namespaces, sysctls: &[(String, String)]) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let child = sys::fork(|| {
            let _unheard = step(&theirs, sys::unshare(others | Namespaces::NEWUSER))
                .and_then(|()| step(&theirs, set_sysctls(sysctls)));
        })?;
        drop(theirs);
        let made = Self::adopt(ids, child, &ours);
        let _ended = kill_process(child, Signal::KILL);
        waitpid(Some(child), WaitOptions::empty())?;
        made.map_err(|error| io::Error::other(format!("user namespace: {error}")))
    }

    fn adopt(ids: IdRange, child: Pid, mut channel: &UnixStream) -> io::Result<Self> {
        let own = |name: &str| format!("/proc/{}/{name}", child.as_raw_pid());
        outcome(channel)?;
        for map in ["uid_map", "gid_map"] {
            fs::write(own(map), format!("0 {} {}", ids.host_id, ids.length))?;
        }
        for kind in ["ns/net", "ns/ipc", "ns/uts"] {
            move_into_link_name_space(File::open(own(kind))?.as_fd(), None)?;
        }
        let file = File::open(own("ns/user"))?;
        channel.write_all(b"\n")?;
        outcome(channel).map(|()| Self { file, ids })
    }

    /// Makes a detached mount show the host's IDs from 0 on as the pod's.
    pub(super) fn map(&self, mount: &OwnedFd) -> io::Result<()> {
        let why = |error| io::Error::other(format!("idmap, which its file system may not support: {error}"));
        sys::map_mount(mount.as_fd(), self.file.as_fd()).map_err(why)
    }

    /// Moves this process in, which costs it every privilege on the host.
    pub(super) fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::User))?)
    }
}

/// Lets this process of the host's root make files as another user and group, with all of its capabilities; 0 takes that back.
pub(super) fn act_as(id: u32) -> io::Result<()> {
    set_thread_res_gid(Gid::ROOT, Gid::from_raw(id), Gid::ROOT)?;
    set_thread_res_uid(Uid::ROOT, Uid::from_raw(id), Uid::ROOT)?;
    let mut sets = capabilities(None)?;
    sets.effective = sets.permitted;
    Ok(set_capabilities(None, sets)?)
}

/// Tells the supervisor how a step went, and waits for its word to go on.
fn step(mut channel: &UnixStream, result: io::Result<()>) -> io::Result<()> {
    writeln!(channel, "{}", result.as_ref().err().map(ToString::to_string).unwrap_or_default())?;
    result.and_then(|()| channel.read_exact(&mut [0]))
}

fn outcome(channel: &UnixStream) -> io::Result<()> {
    let mut line = String::new();
    match (BufReader::new(channel).read_line(&mut line)?, line.trim()) {
        (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
        (_, "") => Ok(()),
        (_, error) => Err(io::Error::other(error)),
    }
}

/// Those of IPC are the host's root's to write in older kernels, and the namespace's root's in newer ones.
fn set_sysctls(sysctls: &[(String, String)]) -> io::Result<()> {
    let refused: Vec<_> = sysctls.iter().filter(|(name, value)| set_sysctl(name, value).is_err()).collect();
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    refused.into_iter().try_for_each(|(name, value)| set_sysctl(name, value))
}
