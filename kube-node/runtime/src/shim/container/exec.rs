//! Executes a process in a running container.

use std::os::fd::BorrowedFd;
use std::path::Path;

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::oci::Process;
use rustix::io::Errno;
use rustix::process::{Pid, getpid};
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};

use super::program::{self, ContainerProcess};
use super::resolve::RootDir;
use super::spawn::spawn;
use super::start::{read_bundle, reset_inherited_state};
use super::{ErrorContext, Result, apparmor, stdio, terminal};
use crate::shim::protocol::StartExec;
use crate::shim::sys;
use crate::shim::task::LaunchedProcess;
use crate::shim::users::UserNamespace;

/// The running container that an exec process joins.
#[derive(Clone, Copy, Debug)]
pub(in crate::shim) struct ExecTarget<'a> {
    pub(in crate::shim) bundle: &'a Path,
    pub(in crate::shim) cgroup: &'a str,
    /// The pidfd of the container's init process.
    pub(in crate::shim) init: BorrowedFd<'a>,
    pub(in crate::shim) init_pid: Pid,
    pub(in crate::shim) users: Option<&'a UserNamespace>,
}

/// Starts an additional process in a running container.
///
/// The intermediate process does all the setup except the `exec`. The new process thus enters the container's
/// PID namespace with the container's root and privileges, and never exposes anything more to the processes
/// already there.
pub(in crate::shim) fn exec(
    hierarchies: &CgroupHierarchies,
    target: ExecTarget<'_>,
    request: &StartExec,
) -> Result<LaunchedProcess> {
    let program = &exec_program(target.bundle, request)?;
    let process = &program.process;
    let (shim_stdio, child_stdio) = stdio::open(process.terminal, request.streams)?;
    let spawned = spawn(
        |channel| {
            let joined = hierarchies.add_process_beside(target.cgroup, getpid(), target.init_pid);
            joined.during(|| format!("join cgroup {}", target.cgroup))?;
            reset_inherited_state(target.cgroup, process)?;
            if let Some(transition) = apparmor::PendingAppArmorTransition::prepare(process)? {
                transition.apply()?;
            }

            // From here on, paths resolve in the container, so the pty comes from its own `devpts`.
            join_namespaces(target.init)?;
            let terminal = if process.terminal { Some(open_terminal()?) } else { None };
            child_stdio.install(channel, process, target.users, terminal)?;

            // Entering the user namespace drops all privileges on the host, which the steps above need.
            if let Some(users) = target.users {
                users.enter().during(|| "enter the user namespace".into())?;
            }
            sys::close_all_but(channel.fd()).during(|| "close files".into())?;
            program.enter_cwd_and_switch_user()?;
            program.install_filter_if_privileged()
        },
        |channel, filter| {
            stdio::begin_session(process)?;
            program::execute(channel, process, filter)
        },
        |_| Ok(()),
    )?;
    shim_stdio.into_launched(spawned)
}

/// Returns the container's process spec with the exec request's arguments.
fn exec_program(bundle: &Path, request: &StartExec) -> Result<ContainerProcess> {
    let (_, ContainerProcess { mut process, filter }) = read_bundle(bundle)?;
    if request.tty && !process.env.iter().any(|entry| entry.starts_with("TERM=")) {
        process.env.push("TERM=xterm".to_owned());
    }
    Ok(ContainerProcess {
        process: Process { args: request.args.clone(), terminal: request.tty, ..process },
        filter,
    })
}

/// Joins the container's mount, PID and cgroup namespaces. The others belong to the pod, and this process is
/// already in them.
fn join_namespaces(init: BorrowedFd<'_>) -> Result<()> {
    let context = || "join the container's namespaces".to_owned();
    for namespace in [ThreadNameSpaceType::PROCESS_ID, ThreadNameSpaceType::CONTROL_GROUP] {
        match move_into_thread_name_spaces(init, namespace) {
            // A user namespace may not join a namespace of the host, in which this process is already.
            Err(Errno::PERM) if kube_node_host::user_namespace::is_nested() => {}
            joined => joined.during(context)?,
        }
    }
    move_into_thread_name_spaces(init, ThreadNameSpaceType::MOUNT).during(context)
}

fn open_terminal() -> Result<terminal::PtyPair> {
    let root = RootDir::open(Path::new("/")).during(|| "open the root".into())?;
    terminal::open(root.fd()).during(|| "open a terminal".into())
}
