//! The life of a machine's process: its components start, run, and end or start again.

use std::ffi::OsString;
use std::fmt;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use kube_cluster_compose::{Assembly, Failure, Supervisor};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{binaries, demo, role_logs, roles, systemd};
use tokio_util::sync::CancellationToken;

use crate::{MachineConfig, cni_plugin, ha, host_setup, maintenance, settings, version};

/// The `main` of a program that runs a machine: sets up logging and tokio, and calls `run` with a token that SIGINT and SIGTERM cancel.
///
/// Call it before anything else. The same executable is also started as each pod's supervisor, the CNI plugin, the programs of the demo
/// image and the static pods; then `run` is not called.
pub fn main<F: Future<Output = Result<(), Failure>>>(run: impl FnOnce(CancellationToken) -> F) -> ExitCode {
    kube_node::shim::maybe_run();
    demo::maybe_run();
    if let Some(exit) = cni_plugin::maybe_run().or_else(|| binaries::started_as().map(|program| program())) {
        return exit;
    }
    role_logs::keep();
    roles::main(run)
}

/// A machine that has started.
pub(crate) struct Running {
    /// With the settings in force.
    pub(crate) machine: MachineConfig,
    pub(crate) assembly: Assembly,
    pub(crate) stop_message: String,
}

/// Returned as an error by a start or a watcher: the components stop, and the process is replaced by a new start of its program.
#[derive(Debug)]
pub(crate) struct Restart {
    reason: Option<String>,
    arguments: Vec<OsString>,
}

impl Restart {
    pub(crate) fn because(reason: impl Into<String>) -> Failure {
        Box::new(Self { reason: Some(reason.into()), arguments: std::env::args_os().skip(1).collect() })
    }

    pub(crate) fn with_arguments(arguments: Vec<OsString>) -> Failure {
        Box::new(Self { reason: None, arguments })
    }

    /// Returns only if it fails.
    fn exec(&self) -> std::io::Error {
        let name = std::env::args_os().next().unwrap_or_default();
        // Its file may have been replaced since.
        let program = std::env::current_exe().ok().filter(|program| program.exists());
        std::process::Command::new(program.unwrap_or_else(|| (&name).into()))
            .arg0(name)
            .args(&self.arguments)
            .exec()
    }
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "starting again: {}", self.reason.as_deref().unwrap_or("with other arguments"))
    }
}

impl std::error::Error for Restart {}

/// Starts the components, and runs them until `shutdown`.
pub(crate) async fn run(
    shutdown: CancellationToken,
    start: impl AsyncFnOnce(&Supervisor, &mut Progress) -> Result<Running, Failure>,
) -> Result<(), Failure> {
    let (supervisor, mut progress) = (Supervisor::new(&shutdown), Progress::new());
    let mut stop_message = None;
    let ended = supervisor
        .shutdown()
        .run_until_cancelled_owned(async {
            match start(&supervisor, &mut progress).await {
                Ok(running) => {
                    systemd::notify("READY=1");
                    stop_message = Some(running.stop_message.clone());
                    watch(&running).await
                }
                Err(error) => error,
            }
        })
        .await;
    if shutdown.is_cancelled() {
        stop_message.iter().for_each(|message| progress.say(message));
        // Errors of components that are cut off by the shutdown do not count.
        drop(supervisor.stop().await);
        return stop_message.map(drop).ok_or_else(|| "interrupted while starting".into());
    }
    let has_failed = supervisor.shutdown().is_cancelled();
    let stopped = supervisor.stop().await;
    let error = match (stopped, ended) {
        (Err(failure), _) if has_failed => return Err(failure.into()),
        (_, ended) => ended.unwrap_or_else(|| "a component has stopped the cluster".into()),
    };
    let restart = error.downcast::<Restart>()?;
    if shutdown.is_cancelled() {
        return Ok(());
    }
    restart.reason.iter().for_each(|_| progress.say(&restart.to_string()));
    Err(format!("{}: start it again by hand", restart.exec()).into())
}

/// Waits for a failure, or for a reason to [`Restart`].
async fn watch(Running { machine, assembly, .. }: &Running) -> Failure {
    let promoted = |()| "this machine is now one of several control plane nodes".to_owned();
    let reason = tokio::select! {
        result = ha::await_promotion(machine) => result.map(promoted),
        change = host_setup::moved(machine) => Ok(change),
        change = maintenance::run(machine) => change,
        restart = settings::changed(machine, assembly) => Err(restart),
        restart = version::follow(machine, assembly) => Err(restart),
    };
    reason.map_or_else(|error| error, Restart::because)
}
