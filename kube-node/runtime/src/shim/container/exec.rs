//! Exec in a running container.

use std::os::fd::BorrowedFd;
use std::path::Path;

use kube_node_host::cgroup::Hierarchies;
use kube_node_host::oci::Process;
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};

use super::program::{self, Program};
use super::resolve::Root;
use super::spawn::spawn;
use super::start::{join_group, read_bundle};
use super::{During, Result, apparmor, stdio, terminal};
use crate::shim::protocol::StartExec;
use crate::shim::sys;
use crate::shim::task::Launched;
use crate::shim::users::UserNamespace;

/// The container to join.
#[derive(Clone, Copy, Debug)]
pub(in crate::shim) struct Target<'a> {
    pub(in crate::shim) bundle: &'a Path,
    pub(in crate::shim) cgroup: &'a str,
    /// Its first process.
    pub(in crate::shim) init: BorrowedFd<'a>,
    pub(in crate::shim) users: Option<&'a UserNamespace>,
}

/// Runs a further process in a container.
///
/// The helper does everything but execute the program. So the process is born into the container's process namespace with the
/// container's root and privileges, and never shows anything more to those who are in there already.
pub(in crate::shim) fn exec(
    hierarchies: &Hierarchies,
    target: Target<'_>,
    request: &StartExec,
) -> Result<Launched> {
    let program = &program(target.bundle, request)?;
    let process = &program.process;
    let (ours, theirs) = stdio::open(process.terminal, request.streams)?;
    let spawned = spawn(
        |channel| {
            join_group(hierarchies, target.cgroup, process)?;
            apparmor::Change::prepare(&program.apparmor)?.apply()?;
            join_namespaces(target.init)?;
            let terminal = process.terminal.then(open_terminal).transpose()?;
            theirs.install(channel, process, target.users, terminal)?;
            target.users.map_or(Ok(()), UserNamespace::enter).during(|| "enter the user namespace".into())?;
            sys::close_all_but(channel.fd()).during(|| "close files".into())?;
            program.settle()?;
            program.confine()
        },
        |channel, filter| {
            stdio::begin_session(process)?;
            program::execute(channel, process, filter)
        },
    )?;
    ours.launched(spawned)
}

/// The container's own process with other arguments.
fn program(bundle: &Path, request: &StartExec) -> Result<Program> {
    let (_, Program { process, filter, apparmor }) = read_bundle(bundle)?;
    Ok(Program {
        process: Process { args: request.args.clone(), terminal: request.tty, ..process },
        filter,
        apparmor,
    })
}

/// Mounts, processes and the view of cgroups are the container's; the rest is the pod's, and so this process's already.
fn join_namespaces(init: BorrowedFd<'_>) -> Result<()> {
    let namespaces =
        ThreadNameSpaceType::MOUNT | ThreadNameSpaceType::PROCESS_ID | ThreadNameSpaceType::CONTROL_GROUP;
    move_into_thread_name_spaces(init, namespaces).during(|| "join the container's namespaces".into())
}

fn open_terminal() -> Result<terminal::Terminal> {
    let root = Root::open(Path::new("/")).during(|| "open the root".into())?;
    terminal::open(root.fd()).during(|| "open a terminal".into())
}
