//! A machine that runs inside the caller's program.

use std::fmt;

use futures::Stream;
use http::Request;
use kube::Client;
use kube::client::Body;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::process_state;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::driver::Driver;
use super::lifecycle::{Interrupted, Owner};
use super::{join, start};
use crate::Error;
use crate::components::health::{HealthBoard, MachineHealth};
use crate::config::{JoinRequest, MachineConfig, RuntimeChoice};
use crate::host::{helper_hook, rootless};
use crate::procedures::LeaveProcedure;
use crate::procedures::leave::EmbeddedMachine;
use crate::state::last_runtime;

const STOPPED: &str = "the machine has stopped";
const PANICKED: &str = "the machine's thread has panicked";

/// A running machine. It logs through `tracing`, and never prints, exits or replaces the process.
///
/// The machine has its own threads and tokio runtime. It restarts its components on a new runtime when its address,
/// its CAs or the cluster's settings change, and opens a [custom store](crate::CustomBackends::store) again then.
/// Dropping the handle stops the machine without waiting for it.
///
/// Machines in one process share the detected node IP, so set `node.ips` on each if their addresses differ. Those that
/// run at the same time also share the egress selector and the control plane pods' logs.
pub struct Machine {
    /// The client of the running components, or `None` while they restart.
    current: watch::Receiver<Option<Client>>,
    health: watch::Receiver<MachineHealth>,
    outcome: oneshot::Receiver<Result<(), Failure>>,
    shutdown: DropGuard,
    embedded: EmbeddedMachine,
}

impl Machine {
    /// Creates a cluster in the data directory, or resumes the existing one, and returns once it is ready.
    ///
    /// # Errors
    /// Fails with the kind `MissingHook` if containers run in the embedded or a CRI runtime,
    /// and the program has not called [`run_helper`](crate::run_helper),
    /// or are rootless and it has not called [`enter_rootless`](Self::enter_rootless). Also fails if the
    /// configuration is invalid, or if a component fails to start. [`Error::kind`] tells the causes apart.
    pub async fn start(config: MachineConfig) -> Result<Self, Error> {
        Self::launch(config, None).await
    }

    /// Like [`start`](Self::start), but joins a cluster or resumes an earlier join, as [`join`](crate::join) does.
    ///
    /// # Errors
    /// Also fails if the cluster cannot be reached or verified. Refuses `dry_run` and `restart_arguments`. Only
    /// root can join with the embedded runtime.
    pub async fn join(config: MachineConfig, request: JoinRequest) -> Result<Self, Error> {
        if request.dry_run || request.restart_arguments.is_some() {
            return Err(Error::new(
                ErrorKind::Refused,
                "`dry_run` and `restart_arguments` need `machine::join`",
            ));
        }
        Self::launch(join::with_runtime(config)?, Some(request)).await
    }

    /// Re-executes the program in the namespaces of a rootless node, if `config` selects one and the process is not
    /// there yet. That is an ordinary user's default. Otherwise returns the configuration to start. Call it before the
    /// program does anything else.
    ///
    /// # Errors
    /// Fails if the data directory is in use, or if the host cannot run rootless pods and `config` allows no fallback.
    pub async fn enter_rootless(config: MachineConfig) -> Result<MachineConfig, Error> {
        if needs_rootless_entry(&config) {
            require_helper_hook()?;
        }
        Ok(enter_rootless(Owner::Embedder, config).await?)
    }

    /// Returns a client with the administrator's credentials or, on a worker, the node's. Its requests wait while the
    /// machine restarts, and fail once it has stopped. Requires a tokio runtime.
    pub fn client(&self) -> Client {
        let current = self.current.clone();
        // Each request looks up the client, because a restart replaces it.
        let service = tower::service_fn(move |request: Request<Body>| {
            let current = current.clone();
            async move { Ok::<_, Failure>(ready_client(current).await?.send(request).await?) }
        });
        Client::new(service, "default")
    }

    /// Whether the components have started, and are neither restarting nor stopped.
    pub fn is_ready(&self) -> bool {
        self.current.borrow().is_some()
    }

    /// Waits for the end of a restart.
    ///
    /// # Errors
    /// Fails if the machine has stopped. [`stop`](Self::stop) returns the cause.
    pub async fn ready(&self) -> Result<(), Error> {
        ready_client(self.current.clone()).await?;
        Ok(())
    }

    /// Returns the machine's current faults, each with its cause and remedy. The machine looks for them every ten
    /// seconds once it is ready, and reports some only after a grace period.
    pub fn health(&self) -> MachineHealth {
        self.health.borrow().clone()
    }

    /// Yields the current health, and then the latest one after each change. Ends when the machine has stopped.
    pub fn health_changes(&self) -> impl Stream<Item = MachineHealth> + Send + Unpin + use<> {
        let mut receiver = self.health.clone();
        receiver.mark_changed();

        Box::pin(futures::stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            let health = receiver.borrow_and_update().clone();
            Some((health, receiver))
        }))
    }

    /// Returns the procedure by which this machine leaves its cluster while it runs. It has the machine's data
    /// directory and backends, and a `timeout` of five minutes.
    ///
    /// The procedure drains the node, stops the machine, deletes the Node and cleans the host. After a refusal or a
    /// failed drain, the machine keeps running.
    ///
    /// ```no_run
    /// # async fn retire(worker: kube_cluster_machine::Machine) -> Result<(), kube_cluster_machine::Error> {
    /// let mut leave = worker.leave_procedure();
    /// leave.timeout = std::time::Duration::from_secs(60);
    /// leave.execute().await?;
    /// worker.stop().await
    /// # }
    /// ```
    pub fn leave_procedure(&self) -> LeaveProcedure {
        self.embedded.leave_procedure()
    }

    /// Waits until a failure or a [leave](Self::leave_procedure) has stopped the machine. [`stop`](Self::stop) returns
    /// the failure.
    pub async fn stopped(&self) {
        let mut current = self.current.clone();
        while current.changed().await.is_ok() {}
    }

    /// Stops the components and closes the store, so that the data directory can be started again at once.
    /// Containers keep running.
    ///
    /// # Errors
    /// Returns the failure that had stopped the machine before, if any.
    pub async fn stop(self) -> Result<(), Error> {
        drop(self.shutdown);
        match self.outcome.await.unwrap_or_else(|_| Err(PANICKED.into())) {
            Err(error) if error.is::<Interrupted>() => Ok(()),
            outcome => Ok(outcome?),
        }
    }

    /// Starts the machine's thread, without waiting for the components.
    pub(super) fn spawn(
        owner: Owner,
        config: MachineConfig,
        request: Option<JoinRequest>,
        shutdown: &CancellationToken,
    ) -> Result<Self, Failure> {
        let shutdown = shutdown.child_token();
        let board = HealthBoard::default();
        let health = board.subscribe();
        let (client, current) = watch::channel(None);
        let embedded = EmbeddedMachine::new(&config, shutdown.clone());

        let outcome = Driver { owner, config, request, shutdown: shutdown.clone(), board, client }.spawn()?;
        Ok(Self { current, health, outcome, shutdown: shutdown.drop_guard(), embedded })
    }

    /// Waits for the machine's thread, and passes on its error or its panic.
    pub(super) async fn wait(self) -> Result<(), Failure> {
        self.outcome.await.unwrap_or_else(|_| std::panic::resume_unwind(Box::new(PANICKED)))
    }

    async fn launch(config: MachineConfig, request: Option<JoinRequest>) -> Result<Self, Error> {
        check_hooks(&config)?;
        process_state::set_embedded();

        let machine = Self::spawn(Owner::Embedder, config, request, &CancellationToken::new())?;
        match machine.ready().await {
            Ok(()) => Ok(machine),
            Err(stopped) => machine.stop().await.and(Err(stopped)),
        }
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("is_ready", &self.is_ready()).finish_non_exhaustive()
    }
}

/// Runs on the caller's thread, because an exec from a new one would lose the parent-death signal.
pub(super) async fn enter_rootless(
    owner: Owner,
    mut config: MachineConfig,
) -> Result<MachineConfig, Failure> {
    if !needs_rootless_entry(&config) {
        return Ok(config);
    }

    let (remembered, dir) = start::inspect(config.clone())?;
    let lock = dir.open()?;
    let fallback = rootless::select_runtime(&remembered, &owner.progress()).await;
    dir.record_created();
    lock.unlock();

    config.node.runtime = fallback?.or(config.node.runtime);
    Ok(config)
}

fn needs_rootless_entry(config: &MachineConfig) -> bool {
    rootless::is_requested(&last_runtime::apply(config.clone()))
}

async fn ready_client(mut current: watch::Receiver<Option<Client>>) -> Result<Client, Failure> {
    let client = current.wait_for(Option::is_some).await.ok().and_then(|client| client.clone());
    client.ok_or(STOPPED).with_kind(ErrorKind::Stopped)
}

fn check_hooks(config: &MachineConfig) -> Result<(), Error> {
    let config = last_runtime::apply(config.clone());
    if rootless::is_requested(&config) {
        return Err(Error::new(
            ErrorKind::MissingHook,
            "without root, call `Machine::enter_rootless` before `Machine::start`, or simulate containers with `RuntimeChoice::Fake`",
        ));
    }

    let needs_helper = !config.backends.has_runtime() && config.runtime() != RuntimeChoice::Fake;
    if needs_helper { require_helper_hook() } else { Ok(()) }
}

fn require_helper_hook() -> Result<(), Error> {
    if helper_hook::is_installed() {
        Ok(())
    } else {
        Err(Error::new(ErrorKind::MissingHook, helper_hook::MISSING))
    }
}
