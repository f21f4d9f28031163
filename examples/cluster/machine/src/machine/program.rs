//! A machine that is the whole program: it prints its progress, and restarts by re-executing the process.

use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use kube_cluster_compose::Failure;
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{binaries, demo, role_logs, roles};
use tokio_util::sync::CancellationToken;

use super::lifecycle::{Lifecycle, Owner};
use super::{rootless_entry, start};
use crate::components::dns::standby;
use crate::components::health::HealthBoard;
use crate::components::restart::RestartRequest;
use crate::config::{JoinRequest, MachineConfig};
use crate::host::{cni_plugin, helper_hook};

/// The entry point for a binary that runs a machine. Sets up logging and tokio, and calls `run` with a token
/// that SIGINT and SIGTERM cancel.
///
/// Call this function first in `main`. The same executable also serves as each pod's shim, the CNI plugin,
/// the holder of a rootless node's namespaces, the demo image's binaries and the static pods' binaries; in those
/// cases `run` is not called.
pub fn main<F: Future<Output = Result<(), Failure>>>(run: impl FnOnce(CancellationToken) -> F) -> ExitCode {
    main_with(|| (LogSetup::server(LogFlags::default()), run))
}

/// Like [`main`], but `prepare` first chooses how to log, for example from the command line.
#[doc(hidden)]
pub fn main_with<R, F>(prepare: impl FnOnce() -> (LogSetup<'static>, R)) -> ExitCode
where
    R: FnOnce(CancellationToken) -> F,
    F: Future<Output = Result<(), Failure>>,
{
    if let Some(exit) = run_helper() {
        return exit;
    }

    role_logs::keep();
    let (log, run) = prepare();
    roles::main_with(log, run)
}

/// Runs the helper role for which a machine has started this executable, such as a pod's shim, and returns its exit
/// code or exits. Returns `None` in the program itself.
///
/// A program that sets up logging and tokio by itself calls this instead of [`main`], before it starts any thread.
#[must_use = "a helper process must exit with this code"]
pub fn run_helper() -> Option<ExitCode> {
    helper_hook::install();
    binaries::maybe_run_shim();
    demo::maybe_run();

    cni_plugin::maybe_run()
        .or_else(|| binaries::started_as().map(|program| program()))
        .or_else(standby::maybe_run)
        .or_else(rootless_entry::maybe_run)
}

/// Creates a cluster in the data directory, or resumes the existing one, and runs it until `shutdown`.
/// Containers keep running after shutdown.
///
/// # Errors
/// Fails if the configuration is invalid, or if a component fails to start or fails later.
pub async fn run(machine: MachineConfig, shutdown: CancellationToken) -> Result<(), Failure> {
    let lifecycle = Lifecycle::new(Owner::Program, shutdown, HealthBoard::default());
    restart_if_requested(start::run(machine, &lifecycle).await).await
}

/// Joins this machine to a cluster as a node, or resumes an earlier join, and runs until `shutdown`.
/// Containers keep running after shutdown.
///
/// The machine persists its [`node`](MachineConfig::node), [`roles`](MachineConfig::roles) and
/// [`maintenance`](MachineConfig::maintenance) settings. Only a control plane node may change
/// [cluster-wide](MachineConfig::cluster) settings. The machine inherits its
/// [`ranges`](MachineConfig::ranges) and [`control_plane`](MachineConfig::control_plane) settings from the
/// cluster.
///
/// # Errors
/// Fails if the cluster cannot be reached or verified, or if a component fails to start or fails later.
pub async fn join(
    machine: MachineConfig,
    request: JoinRequest,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let lifecycle = Lifecycle::new(Owner::Program, shutdown, HealthBoard::default());
    restart_if_requested(super::join::run(machine, &request, &lifecycle).await).await
}

async fn restart_if_requested(outcome: Result<(), Failure>) -> Result<(), Failure> {
    let Err(error) = outcome else { return Ok(()) };
    let restart = error.downcast::<RestartRequest>()?;
    if restart.reason.is_some() {
        Progress::new().say(&restart.to_string());
    }

    // A rootless process could not return to the host's network namespace from any other thread.
    let error = kube_api_dial::host_network::run(async move { Ok(restart.exec()) }).await?;
    Err(format!("{error}: start it again by hand").into())
}

impl RestartRequest {
    /// Re-executes the process. Returns only on failure.
    fn exec(&self) -> std::io::Error {
        let name = std::env::args_os().next().unwrap_or_default();
        // Fall back to `argv[0]`, because the executable may have been replaced since the process started.
        let program = std::env::current_exe().ok().filter(|program| program.exists());
        std::process::Command::new(program.unwrap_or_else(|| (&name).into()))
            .arg0(name)
            .args(&self.arguments)
            .exec()
    }
}
