//! Runs the configured controllers.

use crate::certificates::{Authority, SIGNERS};
use crate::nodelifecycle::EvictionRates;
use crate::runner::{Controller, Driver, Erased, Executor, Informers, Queue, Reconcile, Recorder, Wiring};
use crate::{Config, Error, Metrics, Result, recent, upstream};
use futures::future::{BoxFuture, join_all};
use kube::Client;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Runs a cluster's controllers in one process, like kube-controller-manager.
///
/// Each controller starts as soon as its own informers have synced. If the API server does not serve a kind that a
/// controller watches, a warning is logged, the other controllers are unaffected, and it starts once the kind is
/// served.
pub struct ControllerManager {
    client: Client,
    config: Config,
    signers: BTreeMap<String, Authority>,
    eviction_rates: EvictionRates,
    accounts: Option<Accounts>,
    metrics: Metrics,
    ready: watch::Sender<bool>,
    guests: Vec<Guest>,
    decoders: Option<Handle>,
}

/// Wires a controller that is not in the table.
type Guest = Box<dyn FnOnce(&mut Starter) -> Result<()> + Send + Sync>;
/// Makes the client of an account.
type Accounts = Arc<dyn Fn(&str) -> Client + Send + Sync>;

impl fmt::Debug for ControllerManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerManager").field("config", &self.config).finish_non_exhaustive()
    }
}

type StartWorkers = Box<dyn FnOnce(&TaskTracker, &CancellationToken) + Send>;

/// What is needed to start a controller.
pub(crate) struct Starter {
    pub(crate) config: Config,
    pub(crate) signers: BTreeMap<String, Authority>,
    pub(crate) eviction_rates: EvictionRates,
    pub(crate) informers: Arc<Informers>,
    pub(crate) tasks: TaskTracker,
    pub(crate) shutdown: CancellationToken,
    accounts: Option<Accounts>,
    /// The account that the next controller acts as; empty for the manager itself.
    account: String,
    /// The next controller is none of this crate's table.
    is_guest: bool,
    /// The names that the next queues have in metrics, the last of them for all further ones; none for the controller's own.
    names: Vec<&'static str>,
    pub(crate) metrics: Metrics,
    queues: Vec<Arc<Queue>>,
    /// Controllers wired, whose workers wait for full caches.
    waiting: Vec<Waiting>,
}

struct Waiting {
    name: &'static str,
    /// What the controller watches.
    informers: Arc<Informers>,
    start: StartWorkers,
}

impl ControllerManager {
    /// Creates a manager that uses `client` to reach the API server.
    pub fn new(client: Client, config: Config) -> Self {
        let (signers, eviction_rates) = (BTreeMap::new(), EvictionRates::default());
        let (accounts, metrics) = (None, Metrics::default());
        let ready = watch::channel(false).0;
        Self {
            client,
            config,
            signers,
            eviction_rates,
            accounts,
            metrics,
            ready,
            guests: Vec::new(),
            decoders: None,
        }
    }

    /// Runs each controller under the service account that it has upstream, limited to that account's RBAC permissions.
    /// `client_of` gets the account's name in `kube-system`, such as `deployment-controller`. The manager's own client
    /// is then used only for the informers and the token controller. Without this call it is used for everything.
    #[doc(alias = "use-service-account-credentials")]
    #[must_use]
    pub fn acting_as(self, client_of: impl Fn(&str) -> Client + Send + Sync + 'static) -> Self {
        Self { accounts: Some(Arc::new(client_of)), ..self }
    }

    /// Records the controllers' metrics in `metrics`.
    #[doc(alias = "with_metrics")]
    #[must_use]
    pub fn counting(self, metrics: Metrics) -> Self {
        Self { metrics, ..self }
    }

    /// Decodes list responses on this runtime's threads, so that a manager on a single thread starts sooner. The
    /// runtime must outlive the manager.
    #[must_use]
    pub fn decoding_on(self, runtime: Handle) -> Self {
        Self { decoders: Some(runtime), ..self }
    }

    /// Signs approved CSRs with this CA. Without a CA they are left to other signers.
    #[must_use]
    pub fn signing(self, authority: Authority) -> Self {
        Self { signers: SIGNERS.map(|name| (name.to_owned(), authority.clone())).into(), ..self }
    }

    /// Signs the approved CSRs of one signer, such as `kubernetes.io/kubelet-serving`, with this CA.
    ///
    /// # Errors
    /// [`Error::Config`] if it is not one of the four built-in signers.
    pub fn signing_for(mut self, signer: &str, authority: Authority) -> Result<Self> {
        if !SIGNERS.contains(&signer) {
            return Err(Error::Config("the signer name is not a built-in Kubernetes signer"));
        }
        self.signers.insert(signer.to_owned(), authority);
        Ok(self)
    }

    /// Sets the rates at which pods are evicted from unhealthy nodes.
    #[must_use]
    pub fn evicting(self, rates: EvictionRates) -> Self {
        Self { eviction_rates: rates, ..self }
    }

    /// Adds a custom controller, regardless of [`Config::controllers`]. `make` gets the shared informers, and the
    /// controller starts once those that it requested have synced. For kinds that it requests, the caches hold full
    /// objects; for all others, only the fields that this crate's controllers read.
    #[must_use]
    pub fn with<R: Reconcile>(self, make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static) -> Self {
        self.with_account("", make)
    }

    /// Adds a custom controller that runs under its own service account when [`ControllerManager::acting_as`] is used.
    #[must_use]
    pub fn with_account<R: Reconcile>(
        mut self,
        account: &str,
        make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static,
    ) -> Self {
        let account = account.to_owned();
        self.guests.push(Box::new(|starter| {
            (starter.account, starter.names, starter.is_guest) = (account, Vec::new(), true);
            starter.add(make)
        }));
        self
    }

    /// Becomes true once the controllers are running, except those whose kinds the API server does not serve.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until `shutdown`, and returns when every task has ended.
    ///
    /// # Errors
    /// [`crate::Error::Config`] if the configuration is not usable; nothing else ends it early.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(self.manage(shutdown))
    }

    async fn manage(self, shutdown: CancellationToken) -> Result<()> {
        self.config.validate()?;
        let tasks = TaskTracker::new();
        let mut starter = Starter {
            informers: Arc::new(Informers::lean(self.client, self.config.seed, self.decoders)),
            config: self.config.clone(),
            signers: self.signers,
            eviction_rates: self.eviction_rates,
            tasks: tasks.clone(),
            shutdown: shutdown.clone(),
            accounts: self.accounts,
            account: String::new(),
            is_guest: false,
            names: Vec::new(),
            metrics: self.metrics,
            queues: Vec::new(),
            waiting: Vec::new(),
        };
        for row in crate::controllers::ROWS.iter().filter(|row| self.config.runs(row.name)) {
            let names = upstream::names(row.name);
            (starter.account, starter.names) = (names.account.to_owned(), names.queues.rsplit(' ').collect());
            (row.start)(&mut starter)?;
        }
        for guest in self.guests {
            guest(&mut starter)?;
        }
        starter.metrics.count_objects(&starter.informers);
        let queues = starter.queues.clone();
        tokio::select! {
            () = starter.work() => { self.ready.send_replace(true); }
            () = shutdown.cancelled() => {}
        }
        shutdown.cancelled().await;
        queues.iter().for_each(|queue| queue.close());
        tasks.close();
        tasks.wait().await;
        Ok(())
    }
}

impl Starter {
    /// Wires a controller; its workers start once the caches are full that it asks for.
    pub(crate) fn add<R: Reconcile>(&mut self, make: impl FnOnce(&Arc<Informers>) -> R) -> Result<()> {
        let informers = Arc::new(self.informers.share(self.client(), self.is_guest));
        self.wire(Arc::new(Erased(Arc::new(make(&informers)))), informers);
        Ok(())
    }

    fn wire(&mut self, controller: Arc<dyn Controller>, informers: Arc<Informers>) {
        let (name, clock) = (controller.name(), self.config.clock);
        let queue = self.queue(name);
        let (wiring, shutdown) = (Wiring::new(informers.clone(), queue.clone()), self.shutdown.clone());
        controller.wire(&wiring);
        let refilling = wiring.refill();
        let timers = queue.clone();
        let upkeep = async move { tokio::join!(refilling, timers.follow(clock)).0 };
        self.tasks.spawn(async move { shutdown.run_until_cancelled(upkeep).await });
        let (recorder, writer) = Recorder::new(informers.client(), clock);
        self.tasks.spawn(writer.run(self.shutdown.clone()));
        let executor = Executor::new(informers.clone(), recorder, name);
        let (workers, metrics) = (controller.workers(), self.metrics.clone());
        let worker = Arc::new(Driver { controller, queue, executor, clock, metrics: metrics.clone() });
        self.metrics.ask(Arc::<Driver>::downgrade(&worker));
        let start: StartWorkers = Box::new(move |tasks, shutdown| {
            metrics.runs(name);
            for _ in 0..workers {
                tasks.spawn(worker.clone().run(shutdown.clone()));
            }
        });
        self.waiting.push(Waiting { name, informers, start });
    }

    /// The client that the next controller acts with.
    pub(crate) fn client(&self) -> Client {
        match &self.accounts {
            Some(client_of) if !self.account.is_empty() => client_of(&self.account),
            _ => self.informers.client(),
        }
    }

    fn queue(&mut self, controller: &'static str) -> Arc<Queue> {
        let name = match self.names.as_slice() {
            [] => controller,
            [last] => last,
            [.., first] => {
                let first = *first;
                self.names.pop();
                first
            }
        };
        let queue = Arc::new(Queue::counted(self.config.queue_capacity, self.metrics.queue(name)));
        self.metrics.watch(name, &queue);
        self.queues.push(queue.clone());
        queue
    }

    /// The same for a controller that looks at the configuration.
    pub(crate) fn add_with<R: Reconcile>(
        &mut self,
        make: impl FnOnce(&Arc<Informers>, &Config) -> R,
    ) -> Result<()> {
        let config = self.config.clone();
        self.add(|informers| make(informers, &config))
    }

    /// Fills the caches, and lets each controller's workers go when it has what it needs.
    async fn work(self) {
        let Self { informers, tasks, shutdown, waiting, .. } = self;
        informers.start(&tasks, &shutdown);
        join_all(waiting.into_iter().map(|controller| controller.begin(&tasks, &shutdown))).await;
    }
}

impl Waiting {
    /// Returns when the controller works, or when it is known that it has to wait for a kind.
    async fn begin(self, tasks: &TaskTracker, shutdown: &CancellationToken) {
        let missing = self.informers.missing().await;
        if missing.is_empty() {
            return (self.start)(tasks, shutdown);
        }
        // Servers have unstable versions only where somebody has switched them on, and recent kinds only from some release on.
        let stable: Vec<_> = missing
            .iter()
            .filter(|kind| !["alpha", "beta"].iter().any(|word| kind.version.contains(word)))
            .filter(|kind| !recent::KINDS.contains(&kind.kind.as_str()))
            .collect();
        if !stable.is_empty() {
            let kinds =
                Vec::from_iter(stable.iter().map(|kind| format!("{} {}", kind.api_version, kind.kind)))
                    .join(", ");
            tracing::warn!(
                controller = self.name,
                kinds,
                "API server does not serve required kinds, delaying controller start"
            );
        }
        let (within, shutdown) = (tasks.clone(), shutdown.clone());
        tasks.spawn(async move {
            if shutdown.run_until_cancelled(self.informers.synced()).await.is_some() {
                tracing::info!(controller = self.name, "informer caches synced, starting controller");
                (self.start)(&within, &shutdown);
            }
        });
    }
}
