//! Runs a command in a node.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode};

use kube_cluster_compose::Failure;
use rustix::thread::{ThreadNameSpaceType as Namespace, move_into_thread_name_spaces};

use crate::host::rootless::process::Process;

/// As in a shell, death by a signal becomes this exit code plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

#[derive(Debug, thiserror::Error)]
enum EnterError {
    #[error("the node has stopped")]
    NodeStopped,
    #[error("no command")]
    NoCommand,
    #[error("{}: {source}", .program.display())]
    Spawn { program: OsString, source: std::io::Error },
}

/// Returns the command's exit code. The command is a child, because a process cannot change its own PID namespace.
pub(in crate::named) fn run(
    init: &OsStr,
    mut command: impl Iterator<Item = OsString>,
) -> Result<ExitCode, Failure> {
    let init: Process = serde_json::from_slice(init.as_encoded_bytes())?;
    let pidfd = init.open()?.ok_or(EnterError::NodeStopped)?;

    let mut namespaces = Namespace::MOUNT
        | Namespace::NETWORK
        | Namespace::PROCESS_ID
        | Namespace::INTER_PROCESS_COMMUNICATION
        | Namespace::HOST_NAME_AND_NIS_DOMAIN_NAME;
    if fs::read_link("/proc/self/ns/user")? != fs::read_link(init.proc_dir().join("ns/user"))? {
        namespaces |= Namespace::USER;
    }
    move_into_thread_name_spaces(pidfd.as_fd(), namespaces)?;

    let program = command.next().ok_or(EnterError::NoCommand)?;
    let status = Command::new(&program).args(command).status();
    let status = status.map_err(|source| EnterError::Spawn { program, source })?;

    let code = status.code().or(status.signal().map(|signal| SIGNAL_EXIT_BASE + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}
