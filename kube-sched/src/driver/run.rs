//! The scheduling loop.

use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use kube::Client;
use kube_ctrl_informer::events::EventLog;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::bind::{BindFailure, BindingCycleRunner};
use super::core::{AssumedPod, DriverCommand, SchedulerCore, SchedulingFailure};
use super::event_handlers;
use super::extender_cycle::{ExtenderCycle, NodeJsonByName, extender_failure};
use super::outbox::{ApiWrite, NominatedNodeUpdate, Outbox};
use super::report::{DebuggableClient, Reporter, SchedulingEvent};
use super::watches::{
    ObjectChange, ResourceWatches, WATCHED_RESOURCES, WatchedChange, WatchedKind, resume_panic,
};
use crate::Clock;
use crate::PodInfo;
use crate::extender::Extender;
use crate::framework::{Binding, Profile};
use crate::internal::ResourceSliceTracker;
use crate::metrics::{ApiCallType, Metrics, SchedulingAttemptResult};
use crate::queue::QueuedPod;
use crate::waiting::WaitingPods;
use crate::{Config, Error};

/// The maximum number of watch events applied, or pods scheduled, before the loop switches between those two jobs.
const BATCH_SIZE: usize = 64;
/// The time after which a batch of slow scheduling cycles ends early, so that new pods are seen and other tasks run.
const MAX_BATCH_TIME: Duration = Duration::from_millis(20);
/// The `PodScheduled` condition reason for a pod that fits no node.
pub(super) const UNSCHEDULABLE: &str = "Unschedulable";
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

/// The result of a binding cycle.
#[derive(Debug)]
struct BindingResult {
    queued: QueuedPod,
    node: Arc<str>,
    profile: Arc<Profile>,
    started: Instant,
    /// Whether the pod was nominated to the node while its binding waited.
    is_nominated: bool,
    result: Result<(), BindFailure>,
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
        Box::pin(self.schedule(shutdown))
    }

    async fn schedule(self, shutdown: CancellationToken) {
        let abort = CancellationToken::new();
        let (reports, receiver) = mpsc::channel(self.config.max_reports);
        let outbox = Arc::new(Outbox::default());
        let reporter = Reporter {
            events: EventLog::in_series(self.client.0.clone(), self.config.clock),
            max_bindings: self.config.max_bindings,
            client: self.client.clone(),
            clock: self.config.clock,
            instance: self.config.reporting_instance.clone(),
            outbox: Arc::clone(&outbox),
            metrics: self.config.metrics.clone(),
            shutdown: shutdown.clone(),
            outage: parking_lot::Mutex::default(),
        };
        let mut reporting = tokio::spawn(reporter.run(receiver, abort.clone()));

        let mut run = SchedulingLoop::new(&self, reports, outbox);
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            // Without the reporter, no victim would ever be evicted.
            ended = &mut reporting => return resume_panic(ended),
            () = run.run() => {}
        }

        if timeout(SHUTDOWN_TIMEOUT, run.finish()).await.is_err()
            || timeout(SHUTDOWN_TIMEOUT, &mut reporting).await.is_err()
        {
            tracing::warn!("scheduler shutdown timed out with API writes pending");
            abort.cancel();
        }
    }
}

/// The state of a running scheduler.
struct SchedulingLoop<'a> {
    core: SchedulerCore,
    client: Client,
    max_bindings: usize,
    nominates_waiting_pods: bool,
    watches: ResourceWatches,
    bindings: JoinSet<BindingResult>,
    reports: mpsc::Sender<(SchedulingEvent, Instant)>,
    outbox: Arc<Outbox>,
    metrics: Metrics,
    waiting: WaitingPods,
    extenders: Arc<[Extender]>,
    /// The raw Node objects, kept only if an extender needs them.
    nodes: NodeJsonByName,
    keeps_nodes: bool,
    slices: ResourceSliceTracker,
    clock: Clock,
    ready: &'a watch::Sender<bool>,
    /// The kinds whose initial list has not completed.
    unsynced: Vec<WatchedKind>,
}

impl<'a> SchedulingLoop<'a> {
    fn new(
        scheduler: &'a Scheduler,
        reports: mpsc::Sender<(SchedulingEvent, Instant)>,
        outbox: Arc<Outbox>,
    ) -> Self {
        let client = scheduler.client.0.clone();
        Self {
            core: SchedulerCore::new(&scheduler.config),
            watches: ResourceWatches::start(
                &client,
                &scheduler.config,
                &mut Rng::with_seed(scheduler.config.seed),
            ),
            client,
            max_bindings: scheduler.config.max_bindings,
            nominates_waiting_pods: scheduler.config.nominates_waiting_pods,
            bindings: JoinSet::new(),
            reports,
            outbox,
            metrics: scheduler.config.metrics.clone(),
            waiting: scheduler.config.waiting_pods.clone(),
            extenders: scheduler.config.extenders.as_slice().into(),
            nodes: NodeJsonByName::default(),
            keeps_nodes: scheduler
                .config
                .extenders
                .iter()
                .any(|extender| !extender.config().node_cache_capable),
            slices: ResourceSliceTracker::default(),
            clock: scheduler.config.clock,
            ready: &scheduler.ready,
            unsynced: WATCHED_RESOURCES.iter().map(|row| row.kind).collect(),
        }
    }

    async fn run(&mut self) {
        loop {
            self.apply_pending_changes();

            self.core.update_metrics();
            self.metrics.set_active_bindings(self.bindings.len());
            self.metrics.set_pending_api_calls(ApiCallType::StatusPatch, self.outbox.pending_conditions());
            // Binding requests are sent immediately, so their count of pending API calls is always zero.
            self.metrics.set_pending_api_calls(ApiCallType::Binding, 0);

            if self.can_schedule() {
                self.schedule().await;
                tokio::task::yield_now().await;
            } else {
                self.wait().await;
            }
        }
    }

    fn can_schedule(&self) -> bool {
        self.unsynced.is_empty() && self.core.has_active() && self.can_bind()
    }

    /// Whether another binding may start. Pods waiting on Permit do not count towards the limit, because they
    /// may be waiting for pods behind them in the queue.
    fn can_bind(&self) -> bool {
        self.bindings.len().saturating_sub(self.waiting.len()) < self.max_bindings
    }

    /// Applies pending watch events, binding results and eviction failures without blocking.
    fn apply_pending_changes(&mut self) {
        for _ in 0..BATCH_SIZE {
            let Some(change) = self.watches.try_next() else { break };
            self.apply_change(change);
        }
        while let Some(bound) = self.bindings.try_join_next() {
            self.finish_binding(bound);
        }
        let now = Instant::now();
        for victim in self.outbox.take_failed_evictions() {
            self.core.eviction_failed(&victim, now);
        }
        self.core.flush(now);
    }

    /// Waits for a watch event, a binding result, an eviction failure or the queue's next deadline.
    async fn wait(&mut self) {
        let deadline = self.core.next_deadline();
        let timer = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Some(change) = self.watches.next() => self.apply_change(change),
            Some(bound) = self.bindings.join_next() => self.finish_binding(bound),
            () = self.outbox.wait_for_failed_eviction() => {}
            () = timer => {}
        }
    }

    fn apply_change(&mut self, change: WatchedChange) {
        let now = Instant::now();
        match change {
            WatchedChange::Node(node, text) => {
                if self.keeps_nodes {
                    self.nodes.insert(Arc::clone(&node.name), text);
                }
                self.core.node_applied(node, now);
            }
            WatchedChange::NodeDeleted(name) => {
                self.nodes.remove(&*name);
                self.core.node_deleted(&name, now);
            }
            WatchedChange::Pod(pod) => {
                if pod.node_name.is_some() {
                    self.outbox.cancel_condition(&pod.key);
                }
                self.core.pod_applied(pod, now);
            }
            WatchedChange::PodDeleted(key) => {
                self.outbox.cancel(&key);
                self.core.pod_deleted(&key, now);
            }
            WatchedChange::Slice(name, slice) => {
                self.slices.set_slice(&name, slice.map(|slice| *slice));
                self.slice_changed(name, now);
            }
            WatchedChange::TaintRule(name, rule) => {
                for slice in self.slices.set_rule(&name, rule.map(|rule| *rule)) {
                    self.slice_changed(slice, now);
                }
            }
            WatchedChange::Object(change) => self.core.object_changed(change, now),
            WatchedChange::Synced(kind) => self.mark_synced(kind),
        }
    }

    fn slice_changed(&mut self, name: String, now: Instant) {
        let slice = self.slices.patched_slice(&name);
        self.core.object_changed(ObjectChange::new(name, slice, event_handlers::device_slice), now);
    }

    fn mark_synced(&mut self, kind: WatchedKind) {
        self.unsynced.retain(|other| *other != kind);
        if self.unsynced.is_empty() {
            self.ready.send_if_modified(|ready| !std::mem::replace(ready, true));
        }
    }

    async fn schedule(&mut self) {
        let deadline = Instant::now() + MAX_BATCH_TIME;
        for _ in 0..BATCH_SIZE {
            let started = Instant::now();
            if !self.can_bind() || started > deadline {
                break;
            }
            let command = if self.extenders.is_empty() {
                self.core.schedule_one(started)
            } else {
                self.schedule_one_with_extenders(started).await
            };
            let Some(command) = command else { break };
            self.execute(command, started);
        }
    }

    /// Schedules one pod with extenders. As in upstream, the loop blocks on the extender calls, so the
    /// decision is based on an unchanged snapshot.
    async fn schedule_one_with_extenders(&mut self, now: Instant) -> Option<DriverCommand> {
        let queued = self.core.pop(now)?;
        let pod = Arc::clone(&queued.pod);
        let decision = match ExtenderCycle::new(&self.extenders, &pod, &self.nodes) {
            None => self.core.decide(&pod)?,
            Some(Ok(cycle)) => cycle.decide(self.core.cycle_context(&pod)?).await,
            Some(Err(error)) => extender_failure(self.core.decide(&pod)?, &error),
        };
        self.core.apply_decision(queued, decision, now)
    }

    fn execute(&mut self, command: DriverCommand, started: Instant) {
        match command {
            DriverCommand::Bind(assumed) => self.bind(assumed, started),
            DriverCommand::HandleFailure(failure) => self.handle_failure(failure, started),
        }
    }

    fn bind(&mut self, assumed: AssumedPod, started: Instant) {
        let AssumedPod { queued, node, profile, volumes, devices, waiter } = assumed;
        let devices = devices.map(|plan| self.slices.with_binding_conditions(&plan, &node, self.clock.now()));
        let waits =
            waiter.is_some() || devices.is_some() || volumes.as_ref().is_some_and(|plan| !plan.is_empty());
        let is_nominated = self.nominates_waiting_pods && waits;

        self.outbox.cancel_condition(&queued.pod.key);
        let client = self.client.clone();
        let outbox = Arc::clone(&self.outbox);
        let metrics = self.metrics.clone();
        let extenders = Arc::clone(&self.extenders);
        self.bindings.spawn(async move {
            outbox.wait_until_idle(&queued.pod.key).await;
            let volumes = volumes.as_deref();
            let devices = devices.as_ref();
            let binding = Binding { pod: &queued.pod, node: &node, volumes, devices };
            let binder = BindingCycleRunner {
                client: &client,
                profile: &profile,
                metrics: &metrics,
                extenders: &extenders,
            };
            if is_nominated && queued.pod.nominated_node() != Some(&*node) {
                binder.nominate(&binding).await;
            }
            let result = binder.bind(&binding, waiter).await;
            BindingResult { queued, node, profile, started, is_nominated, result }
        });
    }

    fn handle_failure(&self, failure: SchedulingFailure, started: Instant) {
        let SchedulingFailure { pod, message, reason, nomination, victims, deallocation } = failure;
        let attempt = if reason == UNSCHEDULABLE {
            SchedulingAttemptResult::Unschedulable
        } else {
            SchedulingAttemptResult::Error
        };
        self.metrics.record_attempt(attempt, pod.scheduler_name(), started.elapsed());
        tracing::debug!(pod = %pod.key, reason = %message, "unable to schedule pod");
        if let NominatedNodeUpdate::Node(node) = &nomination {
            for victim in victims {
                let by = Arc::clone(&pod);
                let node = Arc::clone(node);
                self.outbox.put(ApiWrite::Eviction { victim, by, node });
            }
        }
        if let Some(claim) = deallocation {
            self.outbox.put(ApiWrite::deallocation(claim));
        }
        self.report_failure(pod, reason, message, nomination);
    }

    /// Queues the `FailedScheduling` Event and the `PodScheduled` condition for a pod.
    fn report_failure(
        &self,
        pod: Arc<PodInfo>,
        reason: &'static str,
        message: String,
        nomination: NominatedNodeUpdate,
    ) {
        self.report(SchedulingEvent::FailedScheduling { pod: Arc::clone(&pod), message: message.clone() });
        self.outbox.put(ApiWrite::Condition { pod, reason, message, nomination });
    }

    fn finish_binding(&mut self, bound: Result<BindingResult, tokio::task::JoinError>) {
        let BindingResult { queued, node, profile, started, is_nominated, result } = match bound {
            Ok(bound) => bound,
            // A join error is not expected: the binding task catches plugin panics and is never aborted.
            Err(error) => return tracing::error!(%error, "pod binding task failed"),
        };

        let pod = Arc::clone(&queued.pod);
        let error = result.as_ref().err().map(|failure| &failure.error);
        let attempt = match &result {
            Ok(()) => SchedulingAttemptResult::Scheduled,
            Err(failure) if failure.reason == UNSCHEDULABLE => SchedulingAttemptResult::Unschedulable,
            Err(_) => SchedulingAttemptResult::Error,
        };
        self.metrics.record_attempt(attempt, &profile.scheduler_name, started.elapsed());
        if error.is_none() {
            self.metrics.record_pod_scheduled(queued.attempts, queued.added_at.elapsed());
        }

        self.core.finish_binding(queued, &node, &profile, error, Instant::now());
        match result {
            Ok(()) => self.report(SchedulingEvent::Scheduled { pod, node }),
            Err(BindFailure { error: Error::Gone(_), .. }) => {
                tracing::debug!(pod = %pod.key, "pod deleted before binding");
            }
            Err(BindFailure { reason, message, .. }) => {
                tracing::warn!(pod = %pod.key, %node, error = message, "pod binding failed");
                // Updates of an assumed pod are dropped, so this copy lacks the nomination that is to be cleared.
                let (pod, nomination) = match is_nominated {
                    true => (Arc::new(pod.nominated_to(&node)), NominatedNodeUpdate::Clear),
                    false => (pod, NominatedNodeUpdate::Keep),
                };
                self.report_failure(pod, reason, message, nomination);
            }
        }
    }

    /// Queues an Event without blocking, and drops it if the channel is full.
    fn report(&self, report: SchedulingEvent) {
        if self.reports.try_send((report, Instant::now())).is_err() {
            tracing::debug!("event queue full, dropping scheduling event");
        }
    }

    /// Waits for in-flight bindings, then closes the outbox and the event channel.
    async fn finish(mut self) {
        while let Some(bound) = self.bindings.join_next().await {
            self.finish_binding(bound);
        }
        self.outbox.close();
    }
}
