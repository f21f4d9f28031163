//! The lifecycle of a machine's process: starts and runs its components, then shuts down or restarts.

use std::os::unix::process::CommandExt;
use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster_compose::{ComponentAssembler, Failure, TaskSupervisor};
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{binaries, demo, role_logs, roles, systemd};
use tokio_util::sync::CancellationToken;

use super::rootless_entry;
use crate::components::control_plane::version;
use crate::components::dns::standby;
use crate::components::health::HealthBoard;
use crate::components::restart::RestartRequest;
use crate::components::{ha, health, host_setup, maintenance, settings};
use crate::host::cni_plugin;
use crate::resolve::ResolvedMachine;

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
    binaries::maybe_run_shim();
    demo::maybe_run();
    if let Some(exit) = cni_plugin::maybe_run().or_else(|| binaries::started_as().map(|program| program())) {
        return exit;
    }
    if let Some(exit) = standby::maybe_run().or_else(rootless_entry::maybe_run) {
        return exit;
    }
    role_logs::keep();
    let (log, run) = prepare();
    roles::main_with(log, run)
}

/// A machine whose components have started.
pub(crate) struct RunningMachine {
    pub(crate) machine: Arc<ResolvedMachine>,
    pub(crate) assembly: ComponentAssembler,
    pub(crate) stop_message: String,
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

/// Starts the components and runs them until `shutdown`.
pub(crate) async fn run(
    shutdown: CancellationToken,
    start: impl AsyncFnOnce(&HealthBoard, &TaskSupervisor, &mut Progress) -> Result<RunningMachine, Failure>,
) -> Result<(), Failure> {
    let supervisor = TaskSupervisor::new(&shutdown);
    let health = HealthBoard::default();
    let mut progress = Progress::new();
    let mut stop_message = None;
    let ended = supervisor
        .shutdown()
        .run_until_cancelled_owned(async {
            match Box::pin(start(&health, &supervisor, &mut progress)).await {
                Ok(running) => {
                    systemd::notify("READY=1");
                    stop_message = Some(running.stop_message.clone());
                    Box::pin(wait_for_restart(&running, &health)).await
                }
                Err(error) => error,
            }
        })
        .await;
    if shutdown.is_cancelled() {
        stop_message.iter().for_each(|message| progress.say(message));
        // Ignore errors from components that the shutdown interrupts.
        drop(supervisor.stop().await);
        return stop_message.map(drop).ok_or_else(|| "interrupted while starting".into());
    }
    let has_failed = supervisor.shutdown().is_cancelled();
    let stopped = supervisor.stop().await;
    let error = match (stopped, ended) {
        (Err(failure), _) if has_failed => return Err(failure.into()),
        (_, ended) => ended.unwrap_or_else(|| "a component has stopped the cluster".into()),
    };
    let restart = error.downcast::<RestartRequest>()?;
    if shutdown.is_cancelled() {
        return Ok(());
    }
    restart.reason.iter().for_each(|_| progress.say(&restart.to_string()));
    // A rootless process could not return to the host's network namespace from any other thread.
    let error = kube_api_dial::host_network::run(async move { Ok(restart.exec()) }).await?;
    Err(format!("{error}: start it again by hand").into())
}

/// Waits for a failure or for a change that requires a [`RestartRequest`].
async fn wait_for_restart(
    RunningMachine { machine, assembly, .. }: &RunningMachine,
    health: &HealthBoard,
) -> Failure {
    let promoted = |()| "this machine is now one of several control plane nodes".to_owned();
    let reason = tokio::select! {
        result = ha::await_promotion(&machine.promotion) => result.map(promoted),
        change = host_setup::wait_for_address_change(&machine.host.address) => Ok(change),
        change = maintenance::run(&machine.maintenance, health) => change,
        never = health::monitor(&machine.health, health, assembly.admin_without_retries()) => match never {},
        restart = settings::wait_for_change(&machine.settings, assembly) => Err(restart),
        restart = version::follow(&machine.version, assembly) => Err(restart),
    };
    reason.map_or_else(|error| error, RestartRequest::because)
}
