//! A machine that is the whole program: it prints its progress, notifies systemd, and may re-execute the process.

use std::os::unix::process::CommandExt;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::systemd;
use kube_shared_transport::host_network;
use tokio_util::sync::CancellationToken;

use super::handle::{Machine, enter_rootless};
use super::lifecycle::Owner;
use crate::components::restart::RestartRequest;
use crate::config::{JoinRequest, MachineConfig};
use crate::host::executable;
use crate::procedures::admin;

const PROGRAM: Owner = Owner::Program { needs_exec };

/// Creates a cluster in the data directory, or resumes the existing one, and runs it until `shutdown`.
/// Containers keep running after shutdown.
///
/// The machine restarts in process, as a [`Machine`] does. It re-executes the process instead if it is rootless or has
/// custom backends, or if a component does not stop. Only an [upgrade](crate::procedure::UpgradeProcedure) changes
/// the binary.
///
/// # Errors
/// Fails if the configuration is invalid, or if a component fails to start or fails later.
pub async fn run(mut machine: MachineConfig, shutdown: CancellationToken) -> Result<(), Error> {
    // Nobody watches an unattended start, so the demo would only stay behind among real workloads.
    if systemd::is_service() || admin::is_only_prepared(&machine.data_dir) {
        machine.control_plane.demo = false;
    }

    let config = enter_rootless(PROGRAM, machine).await?;
    Ok(supervise(Machine::spawn(PROGRAM, config, None, &shutdown)?).await?)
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
) -> Result<(), Error> {
    Ok(supervise(Machine::spawn(PROGRAM, machine, Some(request), &shutdown)?).await?)
}

async fn supervise(machine: Machine) -> Result<(), Failure> {
    let installed = executable::path();
    if machine.ready().await.is_ok() {
        systemd::notify("READY=1");
    }

    let Err(error) = machine.wait().await else { return Ok(()) };
    let restart = error.downcast::<RestartRequest>()?;

    // A rootless process could not return to the host's network namespace from any other thread.
    let error = host_network::run(async move { Ok(exec(*restart, installed)) }).await?;
    Err(format!("{error}: start it again by hand").into())
}

/// Whether a restart needs a new process.
fn needs_exec(config: &MachineConfig, restart: &RestartRequest) -> bool {
    let hides_token = restart.arguments.is_some();
    // A rootless node reads the host's networks only before it enters its namespaces.
    let is_rootless = host_network::is_separate();

    // An existing program's backends may work only once per process.
    let has_custom_backends = !config.backends.is_empty();

    hides_token || restart.is_upgrade || is_rootless || has_custom_backends
}

/// Re-executes the process. Returns only on failure.
fn exec(restart: RestartRequest, installed: &Path) -> std::io::Error {
    let arguments = restart.arguments.unwrap_or_else(|| std::env::args_os().skip(1).collect());
    let uses_installed = restart.is_upgrade || executable::is_running(installed);

    let program = if uses_installed { installed } else { Path::new(executable::RUNNING) };
    std::process::Command::new(program).arg0(installed).args(arguments).exec()
}
