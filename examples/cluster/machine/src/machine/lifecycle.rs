//! One run of a machine's components, from their start until a shutdown, a failure or a restart.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kube::Client;
use kube_cluster_compose::{ComponentAssembler, Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::components::control_plane::version;
use crate::components::health::{HealthBoard, Reason};
use crate::components::restart::RestartRequest;
use crate::components::rollout::{RolloutAgent, revert};
use crate::components::store::StoreRelease;
use crate::components::{dns, ha, health, host_setup, maintenance, static_pods};
use crate::config::MachineConfig;
use crate::resolve::ResolvedMachine;

const STORE_RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
#[error("interrupted while starting")]
pub(super) struct Interrupted;

/// A run has not ended in an orderly way.
#[derive(Debug, thiserror::Error)]
enum StopError {
    #[error("the machine has stopped, but its store is still in use, which keeps the data directory locked")]
    StoreInUse,
    #[error("a component has stopped the cluster")]
    StoppedByComponent,
}

/// The program that runs the machine, which decides how it reports progress and how it restarts.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    /// The machine is the whole program, with its terminal. It ends with the request if a restart `needs_exec`.
    Program { needs_exec: fn(&MachineConfig, &RestartRequest) -> bool },
    /// The machine is a part of another program.
    Embedder,
}

impl Owner {
    pub(super) fn progress(self) -> Progress {
        match self {
            Self::Program { .. } => Progress::new(),
            Self::Embedder => Progress::logged(),
        }
    }
}

/// The state of one run. It holds the store and the data directory's lock, which have to outlive the run's tasks.
pub(super) struct Lifecycle {
    owner: Owner,
    data_dir: PathBuf,
    /// Holds a client while the components are ready.
    client: watch::Sender<Option<Client>>,
    pub(super) shutdown: CancellationToken,
    pub(super) health: HealthBoard,
    store: OnceLock<StoreRelease>,
    lock: OnceLock<StateDir>,
}

/// A machine whose components have started.
pub(crate) struct RunningMachine {
    pub(crate) machine: Arc<ResolvedMachine>,
    pub(crate) assembly: ComponentAssembler,
    pub(crate) stop_message: String,
}

impl Lifecycle {
    pub(super) fn new(
        owner: Owner,
        data_dir: PathBuf,
        client: watch::Sender<Option<Client>>,
        shutdown: CancellationToken,
        health: HealthBoard,
    ) -> Self {
        Self { owner, data_dir, client, shutdown, health, store: OnceLock::new(), lock: OnceLock::new() }
    }

    pub(super) fn progress(&self) -> Progress {
        self.owner.progress()
    }

    /// Returns the command that the in-process components' pods show. Another program's arguments may be secret.
    pub(super) fn visible_command(&self) -> Vec<String> {
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        match self.owner {
            Owner::Program { .. } => words.collect(),
            Owner::Embedder => words.take(1).collect(),
        }
    }

    /// Keeps the data directory locked until the components' last task has ended.
    pub(super) fn keep_lock(&self, lock: StateDir) {
        self.lock.get_or_init(|| lock);
    }

    pub(super) fn keep_store(&self, store: StoreRelease) {
        self.store.get_or_init(|| store);
    }

    /// Closes the store, and then unlocks the data directory. Fails if the store stays in use, and leaves both steps to
    /// a background thread.
    pub(super) fn release(self, runtime: Runtime) -> Result<(), Failure> {
        let store = self.store.into_inner();
        let lock = self.lock.into_inner();

        let mut release = Box::pin(async move {
            if let Some(store) = store {
                store.wait_until_unused().await;
            }
            if let Some(lock) = lock {
                lock.unlock();
            }
        });

        if runtime.block_on(async { timeout(STORE_RELEASE_TIMEOUT, &mut release).await }).is_ok() {
            return Ok(());
        }
        std::thread::Builder::new().name("store-release".into()).spawn(move || runtime.block_on(release))?;
        Err(StopError::StoreInUse.into())
    }

    /// Leaves the lock to the end of the process, so that there is no need to wait for the store.
    pub(super) fn hold_until_exit(self, runtime: &Runtime) {
        // A caller's store may need a runtime when it is dropped.
        let _context = runtime.enter();
        drop(self.store);
        drop(self.lock.into_inner().map(StateDir::hold_until_exit));
    }

    /// Starts the components and runs them until the shutdown. The error may be a [`RestartRequest`].
    pub(super) async fn run(
        &self,
        start: impl AsyncFnOnce(&TaskSupervisor, &mut Progress) -> Result<RunningMachine, Failure>,
    ) -> Result<(), Failure> {
        let supervisor = TaskSupervisor::new(&self.shutdown);
        let mut progress = self.progress();
        let mut stop_message = None;

        revert::count_start(&self.data_dir);
        let components = async {
            let started = tokio::select! {
                started = Box::pin(start(&supervisor, &mut progress)) => started,
                restart = revert::when_start_hangs(&self.data_dir) => Err(restart),
            };
            let running = match started {
                Ok(running) => running,
                Err(error) => return error,
            };
            stop_message = Some(running.stop_message.clone());
            self.serve(&running).await
        };

        let ended = supervisor.shutdown().run_until_cancelled_owned(components).await;
        self.report_stopping();

        if self.shutdown.is_cancelled() {
            // Only a start that has finished leaves a message.
            let outcome: Result<(), Failure> = match &stop_message {
                Some(message) => {
                    progress.say(message);
                    Ok(())
                }
                None => Err(Interrupted.into()),
            };

            // Ignore errors from components that the shutdown interrupts.
            drop(supervisor.stop().await);
            return outcome;
        }

        // The owner has not asked for a shutdown, so a cancelled supervisor means that one of its tasks has failed.
        // That failure is the cause. Otherwise the cause is in `ended`, and the tasks' errors only follow from the stop.
        let has_task_failed = supervisor.shutdown().is_cancelled();
        let error = match supervisor.stop().await {
            Err(failure) if has_task_failed => failure.into(),
            _ => ended.unwrap_or_else(|| StopError::StoppedByComponent.into()),
        };
        Err(revert::after_failure(&self.data_dir, error))
    }

    /// Opens the health socket before it reports readiness, so that `cluster status` agrees with systemd at once.
    async fn serve(&self, running: &RunningMachine) -> Failure {
        let run = async {
            self.report_ready(running);
            Box::pin(wait_for_restart(running, &self.health)).await
        };

        tokio::select! {
            biased;
            never = health::socket::serve(&running.machine.health.data_dir, &self.health) => match never {},
            error = run => error,
        }
    }

    fn report_ready(&self, running: &RunningMachine) {
        // With the in-process client, a watch that the caller keeps would hold the store open.
        let client = if running.assembly.is_control_plane() {
            static_pods::admin_client(&running.machine.control_plane.certificates)
        } else {
            running.assembly.admin_without_retries()
        };
        self.health.announce(Vec::new());
        self.client.send_replace(Some(client));
    }

    fn report_stopping(&self) {
        self.client.send_replace(None);
        self.health.reset(vec![Reason::ProcessNotReady.because("the machine is stopping or restarting")]);
    }
}

/// Waits for a failure or for a change that requires a [`RestartRequest`].
async fn wait_for_restart(running: &RunningMachine, health: &HealthBoard) -> Failure {
    let RunningMachine { machine, assembly, .. } = running;

    let empty_config = if machine.settings.sources.keeps_settings {
        Some("the config file is empty, so its settings are kept".to_owned())
    } else {
        None
    };
    health.report(Reason::ConfigEmpty, empty_config);
    health.report(Reason::SettingInvalid, machine.invalid_settings.clone());
    dns::probe::start(&machine.node, health, assembly.supervisor());

    let rollouts =
        RolloutAgent::new(&machine.settings, &machine.health, health, &machine.node.kubelet.roles, assembly);

    let reason = tokio::select! {
        result = ha::await_promotion(&machine.promotion) => {
            result.map(|()| "this machine is now one of several control plane nodes".to_owned())
        }
        change = host_setup::wait_for_address_change(&machine.host.address) => Ok(change),
        change = maintenance::run(&machine.maintenance, health) => change,
        never = health::monitor(&machine.health, health, assembly.admin_without_retries()) => match never {},
        restart = Box::pin(rollouts.run()) => Err(restart),
        restart = version::follow(&machine.version, assembly) => Err(restart),
    };

    match reason {
        Ok(reason) => RestartRequest::because(reason),
        Err(error) => error,
    }
}
