//! The public [`Scheduler`], which starts the scheduling loop and the reporter, and shuts them down.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::outbox::Outbox;
use super::report::Reporter;
use super::run::SchedulingLoop;
use super::watches::resume_panic;
use crate::{Config, Error};

/// The shutdown timeout for in-flight bindings, and again for pending API writes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster's scheduler: watches nodes and pods, and binds pending pods.
///
/// The scheduler also lists and watches the other inputs to scheduling: storage and DRA objects, namespaces,
/// PodDisruptionBudgets (PDBs), Services and the workloads that own pods. Kinds that the server does not
/// serve count as empty; it waits for kinds that the server withholds. An object that fails to decode is
/// logged as a warning and keeps its previous state; one that has never been decoded counts as absent.
///
/// Only one scheduler may be active per `schedulerName`; leader election is left to the caller.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use kube_sched::tokio_util::sync::CancellationToken;
/// use kube_sched::{Config, Scheduler};
///
/// # let store = std::sync::Arc::new(kube_store::MemoryStore::new());
/// # let server = kube_api::ApiServer::builder(store).build().await?;
/// # let client = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
/// let scheduler = Scheduler::new(client, Config::default())?;
/// let mut ready = scheduler.ready();
/// assert!(!*ready.borrow());
///
/// let shutdown = CancellationToken::new();
/// let running = tokio::spawn(scheduler.run(shutdown.clone()));
/// tokio::time::timeout(std::time::Duration::from_secs(60), ready.wait_for(|ready| *ready)).await??;
///
/// shutdown.cancel();
/// running.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Scheduler {
    client: DebuggableClient,
    config: Config,
    ready: watch::Sender<bool>,
}

impl Scheduler {
    /// Creates a scheduler that accesses the cluster through `client`.
    ///
    /// # Errors
    /// [`Error::Config`] when the configuration is not valid.
    pub fn new(client: Client, config: Config) -> Result<Self, Error> {
        config.validate()?;
        Ok(Self { client: DebuggableClient(client), config, ready: watch::Sender::new(false) })
    }

    /// Returns a readiness flag that becomes true once all caches have synced and scheduling begins.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Schedules until `shutdown` fires, then lets in-flight bindings finish. Failed requests are retried indefinitely,
    /// so it waits for an unavailable API server.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // An async function is compiled in the crate that polls it. Boxing the future compiles it once, in
        // this crate.
        Box::pin(self.run_until(shutdown))
    }

    async fn run_until(self, shutdown: CancellationToken) {
        let DebuggableClient(client) = &self.client;
        let (event_sender, event_receiver) = mpsc::channel(self.config.max_reports);
        let outbox = Arc::new(Outbox::default());

        // The reporter has a token of its own, because it still sends the pending writes after `shutdown`.
        let abort_reporter = CancellationToken::new();
        let reporter = Reporter::new(client.clone(), &self.config, Arc::clone(&outbox), shutdown.clone());
        let mut reporter_task = tokio::spawn(reporter.run(event_receiver, abort_reporter.clone()));

        let mut scheduling =
            SchedulingLoop::new(client.clone(), &self.config, &self.ready, event_sender, outbox);
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            // Without the reporter, no victim would ever be evicted.
            ended = &mut reporter_task => return resume_panic(ended),
            () = scheduling.run() => {}
        }

        // The bindings finish first, because their results cause further Events and conditions.
        let mut drained = timeout(SHUTDOWN_TIMEOUT, scheduling.finish()).await;
        if drained.is_ok() {
            drained = timeout(SHUTDOWN_TIMEOUT, &mut reporter_task).await.map(drop);
        }
        if drained.is_err() {
            tracing::warn!("scheduler shutdown timed out; the pending API writes are dropped");
            abort_reporter.cancel();
        }
    }
}

/// A `Client` wrapper that implements `Debug`.
struct DebuggableClient(Client);

impl std::fmt::Debug for DebuggableClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}
