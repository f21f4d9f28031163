//! The scheduling loop.
//!
//! The loop alternates between applying a batch of watch events and scheduling a batch of pods, so that neither starves
//! the other. It never waits for the API server: each binding is a task of its own, and the reporter sends all other
//! writes.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use kube::Client;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::bind::{BindFailure, BindingCycleRunner};
use super::core::{AssumedPod, DriverCommand, SchedulerCore, SchedulingFailure};
use super::event_handlers;
use super::extender_cycle::{ExtenderCycle, NodeJsonByName, extender_failure};
use super::outbox::{ApiWrite, FailureReason, NominatedNodeUpdate, Outbox};
use super::report::SchedulingEvent;
use super::watches::{ObjectChange, ResourceWatches, WATCHED_RESOURCES, WatchedChange, WatchedKind};
use crate::extender::Extender;
use crate::framework::{Binding, Profile};
use crate::internal::ResourceSliceTracker;
use crate::metrics::{ApiCallType, Metrics, SchedulingAttemptResult};
use crate::queue::QueuedPod;
use crate::waiting::WaitingPods;
use crate::{Clock, Config, Error, PodInfo};

/// The maximum number of watch events applied, or pods scheduled, before the loop switches between those two jobs.
const BATCH_SIZE: usize = 64;
/// The time after which a batch of slow scheduling cycles ends early, so that new pods are seen and other tasks run.
const MAX_BATCH_TIME: Duration = Duration::from_millis(20);

/// The state of a running scheduler.
pub(super) struct SchedulingLoop<'a> {
    core: SchedulerCore,
    client: Client,
    max_bindings: usize,
    nominates_waiting_pods: bool,
    watches: ResourceWatches,
    bindings: JoinSet<BindingResult>,
    /// The Events for the reporter, each with the time at which it happened.
    events: mpsc::Sender<(SchedulingEvent, Instant)>,
    outbox: Arc<Outbox>,
    metrics: Metrics,
    waiting: WaitingPods,
    extenders: Arc<[Extender]>,
    /// The raw Node objects, kept only if an extender needs them.
    raw_nodes: NodeJsonByName,
    keeps_raw_nodes: bool,
    slices: ResourceSliceTracker,
    clock: Clock,
    ready: &'a watch::Sender<bool>,
    /// The kinds whose initial list has not completed.
    unsynced: Vec<WatchedKind>,
}

/// The result of a binding cycle.
#[derive(Debug)]
struct BindingResult {
    queued: QueuedPod,
    node: Arc<str>,
    profile: Arc<Profile>,
    /// The start of the scheduling attempt, whose latency includes the binding.
    started: Instant,
    /// Whether the pod was nominated to the node while its binding waited.
    is_nominated: bool,
    result: Result<(), BindFailure>,
}

impl<'a> SchedulingLoop<'a> {
    /// Creates the loop, and starts its watches.
    pub(super) fn new(
        client: Client,
        config: &Config,
        ready: &'a watch::Sender<bool>,
        events: mpsc::Sender<(SchedulingEvent, Instant)>,
        outbox: Arc<Outbox>,
    ) -> Self {
        Self {
            core: SchedulerCore::new(config),
            watches: ResourceWatches::start(&client, config, &mut Rng::with_seed(config.seed)),
            client,
            max_bindings: config.max_bindings,
            nominates_waiting_pods: config.nominates_waiting_pods,
            bindings: JoinSet::new(),
            events,
            outbox,
            metrics: config.metrics.clone(),
            waiting: config.waiting_pods.clone(),
            extenders: config.extenders.as_slice().into(),
            raw_nodes: NodeJsonByName::default(),
            keeps_raw_nodes: config.extenders.iter().any(|extender| !extender.config().node_cache_capable),
            slices: ResourceSliceTracker::default(),
            clock: config.clock,
            ready,
            unsynced: WATCHED_RESOURCES.iter().map(|resource| resource.kind).collect(),
        }
    }

    /// Schedules pods until the future is dropped.
    pub(super) async fn run(&mut self) {
        loop {
            self.apply_pending_changes();
            self.update_metrics();

            if self.can_schedule() {
                self.schedule_batch().await;
                // A batch without extenders never suspends, and the bindings and watches may share this thread.
                tokio::task::yield_now().await;
            } else {
                self.wait_for_work().await;
            }
        }
    }

    /// Waits for in-flight bindings, then closes the outbox and the event channel.
    pub(super) async fn finish(mut self) {
        while let Some(joined) = self.bindings.join_next().await {
            self.finish_binding(joined);
        }
        self.outbox.close();
    }

    fn update_metrics(&mut self) {
        self.core.update_metrics();
        self.metrics.set_active_bindings(self.bindings.len());
        self.metrics.set_pending_api_calls(ApiCallType::StatusPatch, self.outbox.pending_conditions());
        // Binding requests are sent immediately, so their count of pending API calls is always zero.
        self.metrics.set_pending_api_calls(ApiCallType::Binding, 0);
    }

    /// Whether a pod can be scheduled now. None is before every kind has been listed, since a node whose pods are still
    /// missing would look empty.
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
        while let Some(joined) = self.bindings.try_join_next() {
            self.finish_binding(joined);
        }

        let now = Instant::now();
        for victim in self.outbox.take_failed_evictions() {
            self.core.eviction_failed(&victim, now);
        }
        self.core.flush(now);
    }

    /// Waits for a watch event, a binding result, an eviction failure or the queue's next deadline.
    async fn wait_for_work(&mut self) {
        let deadline = self.core.next_deadline();
        tokio::select! {
            Some(change) = self.watches.next() => self.apply_change(change),
            Some(joined) = self.bindings.join_next() => self.finish_binding(joined),
            // These two only wake the loop; `apply_pending_changes` does their work.
            () = self.outbox.wait_for_failed_eviction() => {}
            () = sleep_until_or_forever(deadline) => {}
        }
    }

    fn apply_change(&mut self, change: WatchedChange) {
        let now = Instant::now();
        match change {
            WatchedChange::Node(node, raw) => {
                if self.keeps_raw_nodes {
                    self.raw_nodes.insert(Arc::clone(&node.name), raw);
                }
                self.core.node_applied(node, now);
            }
            WatchedChange::NodeDeleted(name) => {
                self.raw_nodes.remove(name.as_str());
                self.core.node_deleted(&name, now);
            }
            WatchedChange::Pod(pod) => {
                // A condition that is still queued would mark a bound pod as unscheduled.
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
                let affected_slices = self.slices.set_rule(&name, rule.map(|rule| *rule));
                for slice in affected_slices {
                    self.slice_changed(slice, now);
                }
            }
            WatchedChange::Object(change) => self.core.object_changed(change, now),
            WatchedChange::Synced(kind) => self.mark_synced(kind),
        }
    }

    /// Passes a ResourceSlice to the core, with the taints of the matching DeviceTaintRules added.
    fn slice_changed(&mut self, name: String, now: Instant) {
        let slice = self.slices.patched_slice(&name);
        self.core.object_changed(ObjectChange::new(name, slice, event_handlers::resource_slice), now);
    }

    fn mark_synced(&mut self, kind: WatchedKind) {
        self.unsynced.retain(|other| *other != kind);

        // Every relist reports its kind as synced again, which must not notify the subscribers again.
        let was_ready = *self.ready.borrow();
        if self.unsynced.is_empty() && !was_ready {
            tracing::debug!("all caches have synced, so scheduling begins");
            self.ready.send_replace(true);
        }
    }

    /// Schedules pods until the batch is full or out of time, no pod is active, or too many bindings are in flight.
    async fn schedule_batch(&mut self) {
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
            match command {
                Some(DriverCommand::Bind(assumed)) => self.start_binding(assumed, started),
                Some(DriverCommand::HandleFailure(failure)) => self.handle_failure(failure, started),
                None => break,
            }
        }
    }

    /// Schedules one pod with extenders. As in upstream, the loop blocks on the extender calls, so the
    /// decision is based on an unchanged snapshot.
    async fn schedule_one_with_extenders(&mut self, now: Instant) -> Option<DriverCommand> {
        let queued = self.core.pop(now)?;
        let pod = Arc::clone(&queued.pod);

        let decision = match ExtenderCycle::new(&self.extenders, &pod, &self.raw_nodes) {
            Ok(Some(cycle)) => cycle.decide(self.core.cycle_inputs(&pod)?).await,
            // No extender is interested in this pod.
            Ok(None) => self.core.decide(&pod)?,
            Err(error) => extender_failure(self.core.decide(&pod)?, &error),
        };
        self.core.apply_decision(queued, decision, now)
    }

    /// Spawns the binding cycle of an assumed pod. Its result goes to [`finish_binding`](Self::finish_binding).
    fn start_binding(&mut self, assumed: AssumedPod, started: Instant) {
        let AssumedPod { queued, node, profile, volumes, devices, waiter } = assumed;
        let devices = devices.map(|plan| self.slices.with_binding_conditions(&plan, &node, self.clock.now()));

        // A binding that may take long publishes its node first, so that an autoscaler keeps that node.
        let has_volumes_to_bind = volumes.as_ref().is_some_and(|plan| !plan.is_empty());
        let may_wait = waiter.is_some() || devices.is_some() || has_volumes_to_bind;
        let is_nominated = self.nominates_waiting_pods && may_wait;

        // The condition from an earlier attempt must not reach the server after the binding. It is cancelled here if
        // it is still queued, and awaited below if it is in flight.
        self.outbox.cancel_condition(&queued.pod.key);

        let client = self.client.clone();
        let outbox = Arc::clone(&self.outbox);
        let metrics = self.metrics.clone();
        let extenders = Arc::clone(&self.extenders);
        self.bindings.spawn(async move {
            outbox.wait_until_idle(&queued.pod.key).await;

            let binding = Binding {
                pod: &queued.pod,
                node: &node,
                volumes: volumes.as_deref(),
                devices: devices.as_ref(),
            };
            let runner = BindingCycleRunner {
                client: &client,
                profile: &profile,
                metrics: &metrics,
                extenders: &extenders,
            };
            if is_nominated && queued.pod.nominated_node() != Some(&*node) {
                runner.nominate(&binding).await;
            }
            let result = runner.bind(&binding, waiter).await;

            BindingResult { queued, node, profile, started, is_nominated, result }
        });
    }

    fn finish_binding(&mut self, joined: Result<BindingResult, JoinError>) {
        let BindingResult { queued, node, profile, started, is_nominated, result } = match joined {
            Ok(finished) => finished,
            // A join error is not expected: the binding task catches plugin panics and is never aborted.
            Err(error) => {
                tracing::error!(%error, "a binding task failed; its pod stays assumed on its node");
                return;
            }
        };
        let pod = Arc::clone(&queued.pod);
        let scheduler_name = &profile.scheduler_name;

        let Err(BindFailure { error, reason, message }) = result else {
            self.metrics.record_attempt(
                SchedulingAttemptResult::Scheduled,
                scheduler_name,
                started.elapsed(),
            );
            self.metrics.record_pod_scheduled(queued.attempts, queued.added_at.elapsed());
            self.core.finish_binding(queued, &node, &profile, None, Instant::now());
            self.queue_event(SchedulingEvent::Scheduled { pod, node });
            return;
        };

        self.metrics.record_attempt(attempt_result(reason), scheduler_name, started.elapsed());
        self.core.finish_binding(queued, &node, &profile, Some(&error), Instant::now());
        if matches!(error, Error::Gone(_)) {
            tracing::debug!(pod = %pod.key, "pod deleted before binding");
            return;
        }

        tracing::warn!(
            pod = %pod.key, %node, error = message,
            "pod binding failed; the pod is retried if it is still pending"
        );
        if is_nominated {
            // Updates of an assumed pod are dropped, so this copy lacks the nomination that is to be cleared.
            let nominated_pod = Arc::new(pod.nominated_to(&node));
            self.report_failure(nominated_pod, reason, message, NominatedNodeUpdate::Clear);
        } else {
            self.report_failure(pod, reason, message, NominatedNodeUpdate::Keep);
        }
    }

    /// Queues the API writes for a pod that got no node: the evictions of its victims, a deallocation, and its status.
    fn handle_failure(&self, failure: SchedulingFailure, started: Instant) {
        let SchedulingFailure { pod, message, reason, nomination, victims, deallocation } = failure;
        self.metrics.record_attempt(attempt_result(reason), pod.scheduler_name(), started.elapsed());
        tracing::debug!(pod = %pod.key, reason = %message, "unable to schedule pod");

        if let NominatedNodeUpdate::Node(node) = &nomination {
            for victim in victims {
                let preemptor = Arc::clone(&pod);
                self.outbox.put(ApiWrite::Eviction { victim, preemptor, node: Arc::clone(node) });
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
        reason: FailureReason,
        message: String,
        nomination: NominatedNodeUpdate,
    ) {
        self.queue_event(SchedulingEvent::FailedScheduling {
            pod: Arc::clone(&pod),
            message: message.clone(),
        });
        self.outbox.put(ApiWrite::Condition { pod, reason, message, nomination });
    }

    /// Queues an Event without blocking, and drops it if the channel is full.
    fn queue_event(&self, event: SchedulingEvent) {
        if self.events.try_send((event, Instant::now())).is_err() {
            tracing::debug!("event queue full, dropping scheduling event");
        }
    }
}

/// Returns how a failed attempt is counted in metrics.
fn attempt_result(reason: FailureReason) -> SchedulingAttemptResult {
    match reason {
        FailureReason::Unschedulable => SchedulingAttemptResult::Unschedulable,
        FailureReason::SchedulerError => SchedulingAttemptResult::Error,
    }
}

async fn sleep_until_or_forever(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
