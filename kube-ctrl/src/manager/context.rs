//! Wires each controller to its informers, work queue and workers, and starts it once its caches have synced.

use crate::auth::certificates::Authority;
use crate::config::Config;
use crate::error::Result;
use crate::metrics::Metrics;
use crate::runner::failure_log::FailureLog;
use crate::runner::recent_kinds;
use crate::runner::{
    CachedFields, DynController, DynControllerAdapter, Executor, Informers, Queue, Reconcile, Recorder,
    Wiring, Worker,
};
use futures::future::join_all;
use kube::Client;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Creates the client for a service account name.
pub(super) type ClientFactory = Arc<dyn Fn(&str) -> Client + Send + Sync>;

type StartWorkersFn = Box<dyn FnOnce(&TaskTracker, &CancellationToken) + Send>;

/// The shared context in which controllers are constructed and started.
pub(super) struct ControllerContext {
    pub(super) config: Config,
    pub(super) signers: BTreeMap<String, Authority>,
    pub(super) informers: Arc<Informers>,
    pub(super) tasks: TaskTracker,
    pub(super) shutdown: CancellationToken,
    pub(super) client_factory: Option<ClientFactory>,
    /// The settings of the controllers that are being added. Only [`Self::register`] replaces them.
    pub(super) settings: ControllerSettings,
    pub(super) metrics: Metrics,
    pub(super) queues: Vec<Arc<Queue>>,
    pub(super) panics: watch::Sender<String>,
    pub(super) failure_log: Option<FailureLog>,
    /// Registered controllers whose workers wait for their informer caches to sync.
    pub(super) pending: Vec<PendingController>,
}

/// The settings of one controller, or of a group of controllers that are enabled together.
#[derive(Default)]
pub(super) struct ControllerSettings {
    pub(super) origin: ControllerOrigin,
    /// The service account, or `None` to use the manager's own client.
    pub(super) account: Option<String>,
    /// The metric names of the work queues that are still to be created.
    pub(super) queue_names: &'static [&'static str],
}

/// The origin of a controller. A custom controller gets full objects from its informers, and no spare workers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ControllerOrigin {
    #[default]
    BuiltIn,
    Custom,
}

impl ControllerSettings {
    /// Returns the metric name of the next work queue, if there are any. The last name serves all further queues.
    fn next_queue_name(&mut self) -> Option<&'static str> {
        let (name, rest) = self.queue_names.split_first()?;
        if !rest.is_empty() {
            self.queue_names = rest;
        }
        Some(*name)
    }
}

pub(super) struct PendingController {
    name: &'static str,
    /// The informers that the controller uses.
    informers: Arc<Informers>,
    start: StartWorkersFn,
}

impl ControllerContext {
    /// Runs `add_controllers`, and applies `settings` to every controller that it adds.
    pub(super) fn register(
        &mut self,
        settings: ControllerSettings,
        add_controllers: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.settings = settings;
        add_controllers(self)
    }

    /// Registers a controller. Its workers start once the informer caches that it requests have synced.
    pub(super) fn add<R: Reconcile>(&mut self, make: impl FnOnce(&Arc<Informers>) -> R) -> Result<()> {
        let fields = match self.settings.origin {
            ControllerOrigin::BuiltIn => CachedFields::Lean,
            ControllerOrigin::Custom => CachedFields::All,
        };
        let informers = Arc::new(self.informers.share(self.client(), fields));
        self.wire(Arc::new(DynControllerAdapter(Arc::new(make(&informers)))), informers);
        Ok(())
    }

    fn wire(&mut self, controller: Arc<dyn DynController>, informers: Arc<Informers>) {
        let name = controller.name();
        let clock = self.config.clock;
        let queue = self.queue(name);
        let wiring = Wiring::new(informers.clone(), queue.clone());
        let shutdown = self.shutdown.clone();
        controller.wire(&wiring);

        // One task requeues keys both after an overflow of the queue and after a jump of the wall clock.
        let refilling = wiring.refill();
        let timers = queue.clone();
        let background = async move {
            tokio::join!(refilling, timers.follow(clock));
        };
        let critical = informers.critical_tasks();
        critical.spawn(&self.tasks, shutdown.run_until_cancelled_owned(background));

        let (recorder, writer) = Recorder::new(informers.client(), clock);
        critical.spawn(&self.tasks, writer.run(self.shutdown.clone()));
        let executor = Executor::new(informers.clone(), recorder, name);

        // A single worker, or the number that a custom controller asks for, may be what keeps it correct.
        let is_custom = self.settings.origin == ControllerOrigin::Custom;
        let mut workers = controller.workers();
        if workers > 1 && !is_custom {
            workers = queue.add_spare_workers(workers);
        }

        let failure_log = if is_custom { self.failure_log.clone() } else { None };
        if let Some(log) = &failure_log {
            log.register(name, &informers);
        }

        let metrics = self.metrics.clone();
        let worker = Arc::new(Worker {
            controller,
            queue,
            executor,
            clock,
            metrics: metrics.clone(),
            panics: self.panics.clone(),
            failure_log,
            last_warning: Mutex::default(),
        });
        self.metrics.register_gauge_source(Arc::<Worker>::downgrade(&worker));
        let start: StartWorkersFn = Box::new(move |tasks, shutdown| {
            metrics.set_running(name);
            for _ in 0..workers {
                critical.spawn(tasks, worker.clone().run(shutdown.clone()));
            }
        });
        self.pending.push(PendingController { name, informers, start });
    }

    /// Returns the client for the next controller added, using its service account if configured.
    pub(super) fn client(&self) -> Client {
        match (&self.client_factory, &self.settings.account) {
            (Some(client_of), Some(account)) => client_of(account),
            _ => self.informers.client(),
        }
    }

    fn queue(&mut self, controller: &'static str) -> Arc<Queue> {
        let name = self.settings.next_queue_name().unwrap_or(controller);
        let queue =
            Arc::new(Queue::with_metrics(self.config.queue_capacity, self.metrics.queue_metrics(name)));
        queue.register_metrics(name, &self.metrics);
        self.queues.push(queue.clone());
        queue
    }

    /// Registers a controller whose constructor also takes the manager's `Config`.
    pub(super) fn add_with<R: Reconcile>(
        &mut self,
        make: impl FnOnce(&Arc<Informers>, &Config) -> R,
    ) -> Result<()> {
        let config = self.config.clone();
        self.add(|informers| make(informers, &config))
    }

    /// Starts the informers, and each controller's workers once its caches have synced.
    pub(super) async fn start_controllers(self) {
        let Self { informers, tasks, shutdown, pending: waiting, .. } = self;
        informers.start(&tasks, &shutdown);
        join_all(waiting.into_iter().map(|controller| controller.start_when_synced(&tasks, &shutdown))).await;
    }
}

impl PendingController {
    /// Starts the controller's workers once its caches have synced. If a kind is not served, returns early
    /// and starts them in the background later.
    async fn start_when_synced(self, tasks: &TaskTracker, shutdown: &CancellationToken) {
        let missing = self.informers.unserved_kinds().await;
        if missing.is_empty() {
            return (self.start)(tasks, shutdown);
        }
        // Do not warn about alpha and beta versions, which are opt-in, or about kinds that only recent
        // releases serve.
        let stable: Vec<_> = missing
            .iter()
            .filter(|kind| !["alpha", "beta"].iter().any(|word| kind.version.contains(word)))
            .filter(|kind| !recent_kinds::KINDS.contains(&kind.kind.as_str()))
            .map(|kind| format!("{} {}", kind.api_version, kind.kind))
            .collect();
        if !stable.is_empty() {
            tracing::warn!(
                controller = self.name,
                kinds = stable.join(", "),
                "API server does not serve required kinds, delaying controller start"
            );
        }

        let tracker = tasks.clone();
        let shutdown = shutdown.clone();
        tasks.spawn(async move {
            if shutdown.run_until_cancelled(self.informers.synced()).await.is_some() {
                tracing::debug!(controller = self.name, "informer caches synced, starting controller");
                (self.start)(&tracker, &shutdown);
            }
        });
    }
}
