//! Runs a command in a node.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode};

use kube_cluster_compose::Failure;
use rustix::thread::{ThreadNameSpaceType as Namespace, move_into_thread_name_spaces};

use crate::host::rootless::process::Process;

/// Returns the command's exit code. The command is a child, because a process cannot change its own PID namespace.
pub(in crate::named) fn run(
    init: &OsStr,
    mut command: impl Iterator<Item = OsString>,
) -> Result<ExitCode, Failure> {
    let init: Process = serde_json::from_slice(init.as_encoded_bytes())?;
    let pidfd = init.open().ok_or("the node has stopped")?;

    let mut namespaces = Namespace::MOUNT
        | Namespace::NETWORK
        | Namespace::PROCESS_ID
        | Namespace::INTER_PROCESS_COMMUNICATION
        | Namespace::HOST_NAME_AND_NIS_DOMAIN_NAME;
    if fs::read_link("/proc/self/ns/user")? != fs::read_link(init.proc_dir().join("ns/user"))? {
        namespaces |= Namespace::USER;
    }
    move_into_thread_name_spaces(pidfd.as_fd(), namespaces)?;

    let program = command.next().ok_or("no command")?;
    let status = Command::new(&program).args(command).status();
    let status = status.map_err(|error| format!("{}: {error}", program.display()))?;

    // As in a shell, death by a signal becomes 128 plus its number.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}
