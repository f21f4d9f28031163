//! The sans-I/O scheduler core: consumes cluster changes and emits commands.
//!
//! [`SchedulerCore::schedule_one`] pops a pod, runs its scheduling cycle, and applies the result. A pod that gets a
//! node is *assumed*: the snapshot counts it there at once, so that the next cycle need not wait for the binding. The
//! pod's watch event later confirms the assumption, or [`SchedulerCore::finish_binding`] takes it back.
//!
//! The handlers of watch events are in [`changes`].

mod changes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube_ctrl_informer::panics;
use tokio::time::Instant;

use super::evictions::{PendingEvictions, UnblockedPreemptor};
use super::metric_handles::{EventLatencies, ProfileEvaluationCounters};
use super::outbox::{FailureReason, NominatedNodeUpdate};
use super::timer::{CycleTimer, MetricsSampler};
use crate::framework::{Binding, ClusterEvent, Cycle, Preemption, Profile};
use crate::internal::{
    DevicePlan, Engine, PermitTimeouts, PodVolumeBindings, ProfileWithCache, ReserveEvent, SchedulingQueue,
};
use crate::metrics::{CacheSizes, Metrics, WAIT, status_label};
use crate::queue::QueuedPod;
use crate::schedule::{Decision, EquivalenceCache, Outcome};
use crate::snapshot::Snapshot;
use crate::waiting::{PermitWaiter, WaitingPods};
use crate::{Config, Error, PodInfo};

/// The minor version of Kubernetes from which a pod's message tells of a successful preemption.
const PREEMPTION_MESSAGE_SINCE: u32 = 37;

/// The action that the driver takes after a scheduling cycle.
#[derive(Debug)]
pub(super) enum DriverCommand {
    /// Bind the pod, then report the result to [`SchedulerCore::finish_binding`].
    Bind(AssumedPod),
    /// Report why the pod is unschedulable, and evict any preemption victims.
    HandleFailure(SchedulingFailure),
}

/// An assumed pod and its node, with the PVCs to bind and the ResourceClaims to allocate in its binding cycle.
#[derive(Debug)]
pub(super) struct AssumedPod {
    pub(super) queued: QueuedPod,
    pub(super) node: Arc<str>,
    pub(super) profile: Arc<Profile>,
    pub(super) volumes: Option<Arc<PodVolumeBindings>>,
    pub(super) devices: Option<Arc<DevicePlan>>,
    /// Set if a Permit plugin delays the binding.
    pub(super) waiter: Option<PermitWaiter>,
}

/// A failed scheduling attempt, with any nominated node, preemption victims or ResourceClaim to deallocate
/// that PostFilter chose.
#[derive(Debug)]
pub(super) struct SchedulingFailure {
    pub(super) pod: Arc<PodInfo>,
    pub(super) message: String,
    pub(super) reason: FailureReason,
    pub(super) nomination: NominatedNodeUpdate,
    pub(super) victims: Vec<Arc<PodInfo>>,
    pub(super) deallocation: Option<Arc<ResourceClaim>>,
}

/// The inputs of one scheduling cycle, including the random number generator.
pub(super) struct SchedulingCycleInputs<'a> {
    pub(super) cycle: Cycle<'a>,
    pub(super) profile: &'a Profile,
    pub(super) cache: &'a mut EquivalenceCache,
    pub(super) rng: &'a mut Rng,
    pub(super) timer: CycleTimer<'a>,
}

/// The scheduler's in-memory state: the snapshot, the scheduling queue and the profiles.
#[derive(Debug)]
pub(super) struct SchedulerCore {
    engine: Engine,
    queue: SchedulingQueue,
    /// The counters of each profile, in the order of the profiles.
    evaluations: Vec<ProfileEvaluationCounters>,
    waiting: WaitingPods,
    evictions: PendingEvictions,
    metrics: Metrics,
    sampler: MetricsSampler,
    event_latencies: EventLatencies,
    /// The last reported number of in-flight events, by event label.
    in_flight_events: BTreeMap<&'static str, usize>,
}

impl SchedulerCore {
    pub(super) fn new(config: &Config) -> Self {
        let metrics = &config.metrics;
        let engine = Engine::new(Snapshot::new(), &config.profiles, Rng::with_seed(config.seed));

        let profiles = engine.profiles.iter().map(|state| Arc::clone(&state.profile));
        let queue =
            SchedulingQueue::new(config.queue.clone(), profiles).with_metrics(Box::new(metrics.clone()));
        let evaluations =
            config.profiles.iter().map(|profile| ProfileEvaluationCounters::new(metrics, profile)).collect();

        Self {
            engine,
            queue,
            evaluations,
            waiting: config.waiting_pods.clone(),
            evictions: PendingEvictions::default(),
            metrics: metrics.clone(),
            sampler: MetricsSampler::default(),
            event_latencies: EventLatencies::default(),
            in_flight_events: BTreeMap::new(),
        }
    }

    /// Whether a pod can be scheduled without waiting.
    pub(super) fn has_active(&self) -> bool {
        self.queue.has_active()
    }

    /// The next time at which [`flush`](Self::flush) has a pod to requeue.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.queue.next_deadline()
    }

    /// Requeues the pods whose backoff, or whose time among the unschedulable pods, is over.
    pub(super) fn flush(&mut self, now: Instant) {
        self.queue.flush(now);
    }

    /// Schedules the pod at the head of the queue; returns `None` if no pod is active.
    pub(super) fn schedule_one(&mut self, now: Instant) -> Option<DriverCommand> {
        let queued = self.pop(now)?;
        let decision = self.decide(&queued.pod)?;
        self.apply_decision(queued, decision, now)
    }

    /// Pops the pod at the head of the queue. The result of its scheduling cycle must be passed to
    /// [`apply_decision`](Self::apply_decision).
    pub(super) fn pop(&mut self, now: Instant) -> Option<QueuedPod> {
        self.queue.pop(now)
    }

    /// Runs the scheduling algorithm for a pod; returns `None` if no profile has its `schedulerName`.
    pub(super) fn decide(&mut self, pod: &PodInfo) -> Option<Decision> {
        let index = self.engine.profile_index(pod)?;
        let start = Instant::now();
        let mut timer = self.sampler.timer(&self.metrics, pod.scheduler_name(), &self.evaluations[index]);

        // The pod would still be pending after a restart, so its panic must not end the scheduler. A cycle only
        // reads the snapshot.
        let result = catch_unwind(AssertUnwindSafe(|| self.engine.decide(index, pod, &mut timer)));
        let decision = match result {
            Ok(decision) => decision,
            Err(panic) => self.engine.recover_from_panic(index, panics::message(&*panic)),
        };

        self.metrics.record_algorithm_duration(start.elapsed());
        Some(decision)
    }

    /// Returns the inputs of a scheduling cycle, for a caller that runs the filter, score and preemption
    /// phases separately.
    pub(super) fn cycle_inputs<'a>(&'a mut self, pod: &'a PodInfo) -> Option<SchedulingCycleInputs<'a>> {
        let index = self.engine.profile_index(pod)?;
        self.engine.profiles[index].prepare(&self.engine.snapshot, pod);

        let ProfileWithCache { profile, cache } = &mut self.engine.profiles[index];
        let cycle = Cycle { snapshot: &self.engine.snapshot, pod };
        let timer = self.sampler.timer(&self.metrics, &profile.scheduler_name, &self.evaluations[index]);
        Some(SchedulingCycleInputs { cycle, profile, cache, rng: &mut self.engine.rng, timer })
    }

    /// Applies a scheduling cycle's result to the snapshot and the queue, and returns the command for the driver.
    pub(super) fn apply_decision(
        &mut self,
        queued: QueuedPod,
        mut decision: Decision,
        now: Instant,
    ) -> Option<DriverCommand> {
        let index = self.engine.profile_index(&queued.pod)?;

        let command = match self.reserve(index, &queued.pod, &mut decision) {
            Some((node, timeouts)) => {
                let profile = Arc::clone(&self.engine.profiles[index].profile);
                DriverCommand::Bind(self.assume(queued, node, profile, &timeouts, now))
            }
            None => DriverCommand::HandleFailure(self.handle_failure(queued, &decision, now)),
        };

        self.engine.recycle(index, decision);
        Some(command)
    }

    /// Runs and times the Reserve and Permit plugins, if the decision has a node.
    fn reserve(
        &mut self,
        index: usize,
        pod: &PodInfo,
        decision: &mut Decision,
    ) -> Option<(Arc<str>, PermitTimeouts)> {
        let mut start = Instant::now();

        self.engine.reserve(index, pod, decision, &mut |event| {
            let (point, status) = match event {
                ReserveEvent::Reserved(verdict) => ("Reserve", status_label(verdict)),
                ReserveEvent::Permitted { waits: true, .. } => ("Permit", WAIT),
                ReserveEvent::Permitted { verdict, .. } => ("Permit", status_label(verdict)),
                ReserveEvent::Allowed { pod: other, plugin } => {
                    self.waiting.allow(other, plugin);
                    return;
                }
            };

            // Permit begins when Reserve ends, so one clock read serves both.
            let now = Instant::now();
            self.metrics.record_extension_point(point, status, pod.scheduler_name(), now - start);
            start = now;
        })
    }

    /// Assumes the pod on its node, even if a Permit plugin delays its binding.
    fn assume(
        &mut self,
        queued: QueuedPod,
        node: Arc<str>,
        profile: Arc<Profile>,
        timeouts: &PermitTimeouts,
        now: Instant,
    ) -> AssumedPod {
        let key = &queued.pod.key;
        self.engine.snapshot.assume(&queued.pod, &node);
        self.queue.done(key);

        // Cycles already see the pod on its node, so pods with affinity to it need not wait for its binding.
        if let Some(pod) = self.engine.snapshot.pod(key).cloned() {
            self.queue.on_event(&ClusterEvent::PodPlaced(pod), now);
        }

        let waiter = if timeouts.is_empty() {
            None
        } else {
            Some(self.waiting.add(Arc::clone(&queued.pod), Arc::clone(&node), timeouts, now))
        };
        let volumes = self.engine.volume_plan(key);
        let devices = self.engine.device_plan(key);
        AssumedPod { queued, node, profile, volumes, devices, waiter }
    }

    /// Returns a pod that got no node to the queue, and starts the preemption that PostFilter may have found.
    fn handle_failure(&mut self, queued: QueuedPod, decision: &Decision, now: Instant) -> SchedulingFailure {
        let pod = Arc::clone(&queued.pod);

        // No cluster event cures an error, so that pod has no rejecting plugins, and is retried after its backoff.
        let (reason, rejected_by) = match decision.outcome {
            Outcome::Failed { .. } => (FailureReason::SchedulerError, Vec::new()),
            Outcome::Unschedulable | Outcome::Node(_) => {
                (FailureReason::Unschedulable, unschedulable_plugins(decision))
            }
        };

        // This attempt replaces whatever an earlier one has planned.
        self.evictions.forget(&pod.key);
        let (nomination, victims) = match &decision.preemption {
            Some(preemption) => self.preempt(&pod, preemption, now),
            None if decision.gives_up_nomination => {
                self.engine.snapshot.withdraw_nomination(&pod.key);
                (NominatedNodeUpdate::Clear, Vec::new())
            }
            None => (NominatedNodeUpdate::Keep, Vec::new()),
        };

        if self.evictions.has_victims(&pod.key) {
            self.queue.hold(queued, rejected_by, now);
        } else {
            self.queue.fail(queued, rejected_by, now);
        }

        let mut message = decision.message();
        if let NominatedNodeUpdate::Node(node) = &nomination
            && self.engine.snapshot.is_at_least(PREEMPTION_MESSAGE_SINCE)
        {
            let separator = if decision.post_filter.is_empty() { "" } else { "," };
            let count = victims.len();
            message = format!(
                "{message}{separator} preemption: found a potential placement for pod on node {node}, \
                 preempting {count} victims"
            );
        }

        let deallocation = decision.deallocation.clone();
        SchedulingFailure { pod, message, reason, nomination, victims, deallocation }
    }

    /// Nominates the pod to the preemption's node, and returns that nomination with the victims.
    fn preempt(
        &mut self,
        pod: &Arc<PodInfo>,
        preemption: &Preemption,
        now: Instant,
    ) -> (NominatedNodeUpdate, Vec<Arc<PodInfo>>) {
        self.metrics.record_preemption_attempt(preemption.victims.len());

        let snapshot = &mut self.engine.snapshot;
        let victims: Vec<_> =
            preemption.victims.iter().filter_map(|key| snapshot.pod(key).cloned()).collect();
        let Some(info) = snapshot.view(preemption.node).info() else {
            return (NominatedNodeUpdate::Keep, victims);
        };

        // The nomination keeps pods of equal or lower priority out of the room that the victims leave.
        let node = Arc::clone(&info.name);
        snapshot.nominate(Arc::clone(pod), Arc::clone(&node));

        // A victim belongs to one preemptor, so another one may be left with nothing to wait for.
        let to_evict = victims.iter().filter(|victim| !victim.is_terminating());
        let unblocked = self.evictions.begin(&pod.key, to_evict, now);
        for other in &unblocked {
            self.release_preemptor(other, now);
        }

        if !self.evictions.has_victims(&pod.key) {
            // All victims are already terminating, so the preemption is complete without any eviction.
            self.metrics.record_preemption_success(Duration::ZERO);
        }
        (NominatedNodeUpdate::Node(node), victims)
    }

    /// Requeues a preemptor that has no victims left to wait for.
    fn release_preemptor(&mut self, unblocked: &UnblockedPreemptor, now: Instant) {
        self.metrics.record_preemption_success(now.duration_since(unblocked.since));
        self.queue.release(&unblocked.preemptor, now);
    }

    /// Handles an eviction that failed permanently.
    pub(super) fn eviction_failed(&mut self, victim: &str, now: Instant) {
        if let Some(UnblockedPreemptor { preemptor, since }) = self.evictions.mark_failed(victim) {
            tracing::debug!(pod = %preemptor, victim, "giving up a preemption whose victim cannot be evicted");
            self.metrics.record_preemption_failure(now.duration_since(since));
            self.queue.give_up(&preemptor, now);
        }
    }

    /// Handles the end of a binding cycle. On failure the pod is unreserved, forgotten and requeued, unless
    /// it was deleted.
    pub(super) fn finish_binding(
        &mut self,
        queued: QueuedPod,
        node: &str,
        profile: &Profile,
        failure: Option<&Error>,
        now: Instant,
    ) {
        let Some(error) = failure else {
            self.engine.drop_plans(&queued.pod.key);
            return;
        };

        let binding = Binding { pod: &queued.pod, node, volumes: None, devices: None };
        self.engine.unreserve(profile, &binding);

        // The pod's binding may have been observed in the meantime, or it was deleted or recreated.
        if !self.engine.snapshot.is_assumed(&queued.pod.key) {
            return;
        }
        self.remove_assigned_pod(&queued.pod.key, now);
        if !matches!(error, Error::Gone(_)) {
            self.queue.retry(queued, now);
        }
    }

    /// Updates the cache and queue metrics.
    pub(super) fn update_metrics(&mut self) {
        let (pods, assumed) = self.engine.snapshot.pod_counts();
        self.metrics.set_cache_sizes(CacheSizes { nodes: self.engine.snapshot.node_count(), pods, assumed });

        let sizes = self.queue.sizes();
        self.metrics.set_pending_pods(sizes);
        self.metrics.set_in_flight_events("PodPopped", sizes.in_flight);

        // The counts are zeroed instead of removed, so that the gauge of an event that is gone returns to zero.
        for count in self.in_flight_events.values_mut() {
            *count = 0;
        }
        for event in self.queue.kept_events() {
            *self.in_flight_events.entry(event).or_default() += 1;
        }
        for (&event, &count) in &self.in_flight_events {
            self.metrics.set_in_flight_events(event, count);
        }

        for rejection in self.queue.take_rejections() {
            if let Some(state) = self.engine.profiles.get(rejection.profile) {
                let profile = &state.profile.scheduler_name;
                self.metrics.set_unschedulable_pods(rejection.plugin, profile, rejection.pods);
            }
        }
        for (arrival, count) in self.queue.take_arrivals() {
            self.metrics.add_incoming_pods(arrival, count);
        }
    }
}

/// Returns the plugins whose queueing hints can requeue the pod.
fn unschedulable_plugins(decision: &Decision) -> Vec<&'static str> {
    // Without nodes no plugin has run. The hints of these two requeue the pod when a node is added.
    if decision.total_nodes == 0 {
        return vec!["NodeUnschedulable", "NodeResourcesFit"];
    }
    decision.rejected_by()
}
