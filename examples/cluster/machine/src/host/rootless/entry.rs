//! Re-executes the process, and enters the holder's namespaces before the first thread starts.

use std::convert::Infallible;
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use kube_cluster_compose::Failure;
use kube_node::internal::network::host::{HostNetwork, Network};
use kube_shared_transport::host_network;
use rustix::thread::{ThreadNameSpaceType as Namespace, move_into_thread_name_spaces};

use super::cgroup;
use super::holder::{Holder, HolderError};
use super::process::Process;
use crate::host::helper_hook;

/// The environment variable with the holder whose namespaces the process enters. It is a [`Process`] in JSON,
/// because a restart reads it again when the PID may have been reused.
pub(crate) const HOLDER_VARIABLE: &str = "KUBE_ROOTLESS_HOLDER";

static HOST_NETWORKS: OnceLock<Vec<Network>> = OnceLock::new();

/// A reason why this process cannot restart in the holder's namespaces.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("a rootless node needs a program that starts with `machine::main`")]
    MissingHook,
    #[error(
        "this session cannot reach the pods' cgroup {group}: log in as their user, or remove them with --clean"
    )]
    UnreachableCgroup { group: String },
}

/// Enters the namespaces of `holder`, the value of [`HOLDER_VARIABLE`]. This takes two runs: the first enters the user,
/// mount and IPC namespaces and re-executes the process, and the second enters the network namespace.
pub(crate) fn enter(holder: &str) -> Result<(), Failure> {
    let holder: Process = serde_json::from_str(holder)?;
    let pidfd = holder.open()?.ok_or(HolderError::Exited)?;

    let is_first_run =
        fs::read_link("/proc/self/ns/user")? != fs::read_link(holder.proc_dir().join("ns/user"))?;
    if is_first_run {
        let program = program()?;
        let dir = std::env::current_dir();

        let namespaces = Namespace::USER | Namespace::MOUNT | Namespace::INTER_PROCESS_COMMUNICATION;
        move_into_thread_name_spaces(pidfd.as_fd(), namespaces)?;
        // Entering a mount namespace resets the working directory. One that is inaccessible there stays reset.
        let _inaccessible = dir.and_then(std::env::set_current_dir);

        // Shims run from a clone of the executable's mount, which must belong to this mount namespace.
        return Err(Command::new(program).args(std::env::args_os().skip(1)).exec().into());
    }

    HOST_NETWORKS.get_or_init(|| HostNetwork::read().unwrap_or_default().networks);
    host_network::keep()?;
    Ok(move_into_thread_name_spaces(pidfd.as_fd(), Namespace::NETWORK)?)
}

/// Returns the networks that the host had when this process left its network namespace.
pub(crate) fn host_networks() -> Vec<Network> {
    HOST_NETWORKS.get().cloned().unwrap_or_default()
}

/// Returns this executable, which can serve as the holder and enter its namespaces.
pub(super) fn program() -> Result<PathBuf, Failure> {
    if !helper_hook::is_installed() {
        return Err(EntryError::MissingHook.into());
    }
    Ok(std::env::current_exe()?)
}

/// Returns a command that runs this executable in the holder's namespaces.
pub(super) fn command(holder: &Holder, mut command: Command) -> Command {
    // The process will be root, and would take the user who ran `sudo -u` for its real user.
    command.env(HOLDER_VARIABLE, serde_json::json!(holder.process).to_string()).env_remove("SUDO_UID");
    command
}

/// Restarts this process in the holder's namespaces, from a cgroup out of which pods can reach theirs.
pub(super) fn exec(holder: &Holder) -> Result<Infallible, Failure> {
    let program = program()?;
    let launcher = match &holder.cgroup {
        Some(group) if !cgroup::is_reachable(group) => in_reach_of(group, &program)?,
        _ => Command::new(&program),
    };
    Err(command(holder, launcher).args(std::env::args_os().skip(1)).exec().into())
}

/// Returns a command that runs `program` in a systemd scope, from which its children can move to `group`.
fn in_reach_of(group: &str, program: &Path) -> Result<Command, EntryError> {
    cgroup::in_scope(program, &[]).ok_or_else(|| EntryError::UnreachableCgroup { group: group.to_owned() })
}
