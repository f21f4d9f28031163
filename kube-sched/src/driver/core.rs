//! The sans-I/O scheduler core: consumes cluster changes and emits commands.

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
use super::outbox::NominatedNodeUpdate;
use super::run::UNSCHEDULABLE;
use super::timer::{CycleTimer, MetricsSampler};
use super::watches::ObjectChange;
use crate::Config;
use crate::NodeInfo;
use crate::PodInfo;
use crate::framework::{Binding, ClusterEvent, Cycle, Preemption, Profile};
use crate::internal::{
    DevicePlan, Engine, GangKey, POD_ADDED, PermitTimeouts, PodVolumeBindings, ProfileWithCache,
    ReserveEvent, SchedulingQueue, gangs, gangs_mut,
};
use crate::metrics::{CacheSizes, Metrics, WAIT, status};
use crate::queue::QueuedPod;
use crate::schedule::{Decision, EquivalenceCache, Outcome};
use crate::snapshot::{GateView, Snapshot};
use crate::waiting::{PermitWaiter, WaitingPods};

#[cfg(test)]
mod tests;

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
    pub(super) waiter: Option<PermitWaiter>,
}

/// A failed scheduling attempt, with any nominated node, preemption victims or ResourceClaim to deallocate
/// that PostFilter chose.
#[derive(Debug)]
pub(super) struct SchedulingFailure {
    pub(super) pod: Arc<PodInfo>,
    pub(super) message: String,
    pub(super) reason: &'static str,
    pub(super) nomination: NominatedNodeUpdate,
    pub(super) victims: Vec<Arc<PodInfo>>,
    pub(super) deallocation: Option<Arc<ResourceClaim>>,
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
    sampling: MetricsSampler,
    event_latencies: EventLatencies,
    /// The last reported number of in-flight events, by event label.
    in_flight_events: BTreeMap<&'static str, usize>,
}

/// The inputs of one scheduling cycle, including the random number generator.
pub(super) struct SchedulingCycleInputs<'a> {
    pub(super) cycle: Cycle<'a>,
    pub(super) profile: &'a Profile,
    pub(super) reuse: &'a mut EquivalenceCache,
    pub(super) rng: &'a mut Rng,
    pub(super) timer: CycleTimer<'a>,
}

impl SchedulerCore {
    pub(super) fn new(config: &Config) -> Self {
        let engine = Engine::new(Snapshot::new(), &config.profiles, Rng::with_seed(config.seed));
        let profiles = engine.profiles.iter().map(|state| Arc::clone(&state.profile));
        let counters = |profile| ProfileEvaluationCounters::new(&config.metrics, profile);
        Self {
            queue: SchedulingQueue::new(config.queue.clone(), profiles)
                .with_metrics(Box::new(config.metrics.clone())),
            engine,
            evaluations: config.profiles.iter().map(counters).collect(),
            waiting: config.waiting_pods.clone(),
            evictions: PendingEvictions::default(),
            metrics: config.metrics.clone(),
            sampling: MetricsSampler::default(),
            event_latencies: EventLatencies::default(),
            in_flight_events: BTreeMap::new(),
        }
    }

    pub(super) fn has_active(&self) -> bool {
        self.queue.has_active()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.queue.next_deadline()
    }

    pub(super) fn flush(&mut self, now: Instant) {
        self.queue.flush(now);
    }

    pub(super) fn node_applied(&mut self, new: Arc<NodeInfo>, now: Instant) {
        let old = self.engine.snapshot.node(&new.name).and_then(|view| view.info()).cloned();
        if old.as_ref() == Some(&new) {
            return;
        }
        self.engine.snapshot.upsert_node(Arc::clone(&new));
        let event = match old {
            Some(old) => ClusterEvent::NodeUpdated { old, new },
            None => ClusterEvent::NodeAdded(new),
        };
        self.notify_queue(&event, now);
    }

    pub(super) fn node_deleted(&mut self, name: &str, now: Instant) {
        let Some(info) = self.engine.snapshot.node(name).and_then(|view| view.info()).cloned() else {
            return;
        };
        self.engine.snapshot.remove_node(name);
        self.notify_queue(&ClusterEvent::NodeRemoved(info), now);
    }

    pub(super) fn pod_applied(&mut self, pod: Arc<PodInfo>, now: Instant) {
        let is_evicted = self.evictions.is_evicted(&pod);
        let key = Arc::clone(&pod.key);
        self.upsert_pod(pod, now);
        if is_evicted {
            self.victim_evicted(&key, now);
        }
    }

    fn upsert_pod(&mut self, pod: Arc<PodInfo>, now: Instant) {
        self.update_gang_member(&pod, now);
        if pod.node_name.is_some() && !pod.is_finished() {
            return self.upsert_assigned_pod(pod, now);
        }
        let cached = self.engine.snapshot.pod(&pod.key).map(|cached| Arc::clone(&cached.uid));
        if cached.is_some_and(|uid| uid == pod.uid)
            && self.engine.snapshot.is_assumed(&pod.key)
            && !pod.is_finished()
            && !pod.is_terminating()
        {
            // The pod's binding is in flight, so this update is stale.
            return;
        }
        self.remove_assigned_pod(&pod.key, now);
        if pod.is_finished() || pod.is_terminating() || self.engine.profile_index(&pod).is_none() {
            self.engine.snapshot.withdraw_nomination(&pod.key);
            self.evictions.forget(&pod.key);
            return self.remove_from_queue(&pod.key, now);
        }
        match pod.nominated_node() {
            Some(node) => self.engine.snapshot.nominate(Arc::clone(&pod), node.into()),
            None => self.engine.snapshot.withdraw_nomination(&pod.key),
        }
        let new = self.queue.upsert(pod, now);
        self.record_event_latency(if new { POD_ADDED } else { "UnschedulablePodUpdate" }, now);
    }

    /// Passes a cluster event to the scheduling queue. `now` is when handling of the event started.
    fn notify_queue(&mut self, event: &ClusterEvent, now: Instant) {
        self.queue.on_event(event, now);
        self.record_event_latency(event.label(), now);
    }

    fn record_event_latency(&mut self, event: &'static str, start: Instant) {
        self.event_latencies.observe(&self.metrics, event, start);
    }

    /// Removes an unscheduled pod from the queue.
    fn remove_from_queue(&mut self, key: &str, now: Instant) {
        if self.queue.remove(key) {
            self.record_event_latency("UnschedulablePodDelete", now);
        }
    }

    /// Updates gang membership, and notifies the queue when a new member arrives.
    fn update_gang_member(&mut self, pod: &Arc<PodInfo>, now: Instant) {
        if GangKey::of(pod).is_none() {
            return;
        }
        let counts =
            !pod.is_finished() && (pod.node_name.is_some() || self.engine.profile_index(pod).is_some());
        if !counts {
            return self.remove_gang_member(&pod.key);
        }
        if !gangs(&self.engine.snapshot).has(&pod.key) && gangs_mut(&mut self.engine.snapshot).join(pod) {
            self.queue.set_gate_view(self.engine.snapshot.gate_view());
            self.queue.on_event(&ClusterEvent::GangMemberArrived(Arc::clone(pod)), now);
        }
    }

    fn remove_gang_member(&mut self, key: &str) {
        if gangs(&self.engine.snapshot).has(key) {
            gangs_mut(&mut self.engine.snapshot).leave(key);
            self.queue.set_gate_view(self.engine.snapshot.gate_view());
        }
    }

    pub(super) fn pod_deleted(&mut self, key: &str, now: Instant) {
        self.remove_gang_member(key);
        self.engine.snapshot.withdraw_nomination(key);
        self.evictions.forget(key);
        self.remove_from_queue(key, now);
        self.remove_assigned_pod(key, now);
        self.waiting.reject(key, "", "removed");
        self.victim_evicted(key, now);
    }

    /// Handles a victim that is terminating or deleted. Its preemptor is released once it has no other
    /// victims left.
    fn victim_evicted(&mut self, victim: &str, now: Instant) {
        if let Some(ended) = self.evictions.mark_evicted(victim) {
            self.release_preemptor(&ended, now);
        }
    }

    fn release_preemptor(
        &mut self,
        UnblockedPreemptor { preemptor, since }: &UnblockedPreemptor,
        now: Instant,
    ) {
        self.metrics.record_preemption_result(true, now.duration_since(*since));
        self.queue.release(preemptor, now);
    }

    /// Handles an eviction that failed permanently.
    pub(super) fn eviction_failed(&mut self, victim: &str, now: Instant) {
        if let Some(UnblockedPreemptor { preemptor, since }) = self.evictions.mark_failed(victim) {
            self.metrics.record_preemption_result(false, now.duration_since(since));
            self.queue.give_up(&preemptor, now);
        }
    }

    fn upsert_assigned_pod(&mut self, pod: Arc<PodInfo>, now: Instant) {
        self.evictions.forget(&pod.key);
        self.queue.remove(&pod.key);
        let old = self.engine.snapshot.pod(&pod.key).filter(|old| old.uid == pod.uid).cloned();
        let confirmed = self.engine.snapshot.is_assumed(&pod.key);
        self.engine.snapshot.upsert_pod(Arc::clone(&pod));
        let event = match old {
            // The scheduling queue was already notified of this pod's assignment when the pod was assumed.
            Some(old) if confirmed && old.node_name == pod.node_name => {
                return self.record_event_latency("AssignedPodAdd", now);
            }
            Some(old) if old.is_equivalent_for_scheduling(&pod) => {
                return self.record_event_latency("AssignedPodUpdate", now);
            }
            Some(old) => ClusterEvent::PlacedPodUpdated { old, new: pod },
            None => ClusterEvent::PodPlaced(pod),
        };
        self.notify_queue(&event, now);
    }

    fn remove_assigned_pod(&mut self, key: &str, now: Instant) {
        if let Some(pod) = self.engine.snapshot.pod(key).cloned() {
            self.engine.snapshot.remove_pod(key);
            self.notify_queue(&ClusterEvent::PodRemoved(pod), now);
        }
    }

    /// Applies a change of an object other than a Node or Pod to the snapshot.
    pub(super) fn object_changed(&mut self, change: ObjectChange, now: Instant) {
        // Drop the queue's references to the snapshot's DRA and gang state first, so that the state is
        // mutated in place instead of cloned.
        self.queue.set_gate_view(GateView::default());
        let event = change.apply(&mut self.engine.snapshot);
        self.queue.set_gate_view(self.engine.snapshot.gate_view());
        if let Some(event) = event {
            self.notify_queue(&event, now);
        }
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

    /// Runs the scheduling algorithm for a pod.
    pub(super) fn decide(&mut self, pod: &PodInfo) -> Option<Decision> {
        let index = self.engine.profile_index(pod)?;
        let start = Instant::now();
        let mut timer = self.sampling.timer(&self.metrics, pod.scheduler_name(), &self.evaluations[index]);
        // The pod would still be pending after a restart, so its panic must not end the scheduler. A cycle only
        // reads the snapshot.
        let decision = catch_unwind(AssertUnwindSafe(|| self.engine.decide(index, pod, &mut timer)))
            .unwrap_or_else(|panic| self.engine.recover_from_panic(index, panics::message(&*panic)));
        self.metrics.record_algorithm_duration(start.elapsed());
        Some(decision)
    }

    /// Returns the inputs of a scheduling cycle, for a caller that runs the filter, score and preemption
    /// phases separately.
    pub(super) fn cycle_context<'a>(&'a mut self, pod: &'a PodInfo) -> Option<SchedulingCycleInputs<'a>> {
        let index = self.engine.profile_index(pod)?;
        self.engine.profiles[index].prepare(&self.engine.snapshot, pod);
        let ProfileWithCache { profile, reuse } = &mut self.engine.profiles[index];
        let cycle = Cycle { snapshot: &self.engine.snapshot, pod };
        let timer = self.sampling.timer(&self.metrics, &profile.scheduler_name, &self.evaluations[index]);
        Some(SchedulingCycleInputs { cycle, profile, reuse, rng: &mut self.engine.rng, timer })
    }

    /// Applies a scheduling cycle's result to the snapshot and the queue, and returns the command for the driver.
    pub(super) fn apply_decision(
        &mut self,
        queued: QueuedPod,
        mut decision: Decision,
        now: Instant,
    ) -> Option<DriverCommand> {
        let index = self.engine.profile_index(&queued.pod)?;
        let Some((node, waits)) = self.reserve(index, &queued.pod, &mut decision) else {
            let failure = self.handle_failure(queued, &decision, now);
            self.engine.recycle(index, decision);
            return Some(DriverCommand::HandleFailure(failure));
        };

        self.engine.recycle(index, decision);
        let profile = Arc::clone(&self.engine.profiles[index].profile);
        Some(DriverCommand::Bind(self.assume(queued, node, profile, &waits, now)))
    }

    /// Assumes the pod on its node, even if a Permit plugin delays its binding.
    fn assume(
        &mut self,
        queued: QueuedPod,
        node: Arc<str>,
        profile: Arc<Profile>,
        waits: &PermitTimeouts,
        now: Instant,
    ) -> AssumedPod {
        self.engine.snapshot.assume(&queued.pod, &node);
        self.queue.done(&queued.pod.key);
        if let Some(pod) = self.engine.snapshot.pod(&queued.pod.key).cloned() {
            self.queue.on_event(&ClusterEvent::PodPlaced(pod), now);
        }
        let wait = || self.waiting.add(Arc::clone(&queued.pod), Arc::clone(&node), waits, now);
        let waiter = (!waits.is_empty()).then(wait);
        let volumes = self.engine.volume_plan(&queued.pod.key);
        let devices = self.engine.device_plan(&queued.pod.key);
        AssumedPod { queued, node, profile, volumes, devices, waiter }
    }

    /// Runs and times the Reserve and Permit plugins, if the decision has a node.
    fn reserve(
        &mut self,
        index: usize,
        pod: &PodInfo,
        decision: &mut Decision,
    ) -> Option<(Arc<str>, PermitTimeouts)> {
        let mut start = Instant::now();
        let mut record = |point, verdict| {
            let now = Instant::now();
            self.metrics.record_extension_point(point, verdict, pod.scheduler_name(), now - start);
            start = now;
        };

        self.engine.reserve(index, pod, decision, &mut |event| match event {
            ReserveEvent::Reserved(verdict) => record("Reserve", status(verdict)),
            ReserveEvent::Allowed { pod, plugin } => _ = self.waiting.allow(pod, plugin),
            ReserveEvent::Permitted { waits: true, .. } => record("Permit", WAIT),
            ReserveEvent::Permitted { verdict, .. } => record("Permit", status(verdict)),
        })
    }

    /// Updates the cache and queue metrics.
    pub(super) fn update_metrics(&mut self) {
        let sizes = self.queue.sizes();
        let (pods, assumed) = self.engine.snapshot.pod_counts();
        self.metrics.set_cache_sizes(CacheSizes { nodes: self.engine.snapshot.node_count(), pods, assumed });
        self.metrics.set_pending_pods(sizes);
        self.metrics.set_in_flight_events("PodPopped", sizes.in_flight);
        self.in_flight_events.values_mut().for_each(|number| *number = 0);
        for event in self.queue.kept_events() {
            *self.in_flight_events.entry(event).or_default() += 1;
        }
        self.in_flight_events
            .iter()
            .for_each(|(event, number)| self.metrics.set_in_flight_events(event, *number));
        for rejection in self.queue.take_rejections() {
            if let Some(state) = self.engine.profiles.get(rejection.profile) {
                let profile = &state.profile.scheduler_name;
                self.metrics.set_unschedulable_pods(rejection.plugin, profile, rejection.pods);
            }
        }
        for (arrival, number) in self.queue.take_arrivals() {
            self.metrics.add_incoming_pods(arrival, number);
        }
    }

    fn handle_failure(&mut self, queued: QueuedPod, decision: &Decision, now: Instant) -> SchedulingFailure {
        let pod = Arc::clone(&queued.pod);
        let failed = matches!(decision.outcome, Outcome::Failed { .. });
        let rejected_by = if failed { Vec::new() } else { self.unschedulable_plugins(decision) };
        self.evictions.forget(&pod.key);
        let (nomination, victims) = match &decision.preemption {
            Some(preemption) => {
                self.metrics.record_preemption_attempt(preemption.victims.len());
                self.preempt(&pod, preemption, now)
            }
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
        let reason = if failed { "SchedulerError" } else { UNSCHEDULABLE };
        let deallocation = decision.deallocation.clone();
        let mut message = decision.message();
        if let NominatedNodeUpdate::Node(node) = &nomination
            && self.engine.snapshot.is_at_least(37)
        {
            let separator = if decision.post_filter.is_empty() { "" } else { "," };
            let count = victims.len();
            message = format!(
                "{message}{separator} preemption: found a potential placement for pod on node {node}, preempting {count} victims"
            );
        }
        SchedulingFailure { pod, message, reason, nomination, victims, deallocation }
    }

    /// Returns the plugins whose queueing hints can requeue the pod. With no nodes at all, these are
    /// `NodeUnschedulable` and `NodeResourcesFit`.
    fn unschedulable_plugins(&self, decision: &Decision) -> Vec<&'static str> {
        if decision.total_nodes == 0 {
            vec!["NodeUnschedulable", "NodeResourcesFit"]
        } else {
            decision.rejected_by()
        }
    }

    fn preempt(
        &mut self,
        pod: &Arc<PodInfo>,
        preemption: &Preemption,
        now: Instant,
    ) -> (NominatedNodeUpdate, Vec<Arc<PodInfo>>) {
        let victims: Vec<_> =
            preemption.victims.iter().filter_map(|key| self.engine.snapshot.pod(key).cloned()).collect();
        let Some(node) = self.engine.snapshot.view(preemption.node).info().map(|info| Arc::clone(&info.name))
        else {
            return (NominatedNodeUpdate::Keep, victims);
        };
        self.engine.snapshot.nominate(Arc::clone(pod), Arc::clone(&node));
        let to_evict = victims.iter().filter(|victim| !victim.is_terminating());
        let released = self.evictions.begin(&pod.key, to_evict, now);
        released.iter().for_each(|other| self.release_preemptor(other, now));
        if !self.evictions.has_victims(&pod.key) {
            // All victims are already terminating, so the preemption is complete without any eviction.
            self.metrics.record_preemption_result(true, Duration::ZERO);
        }
        (NominatedNodeUpdate::Node(node), victims)
    }

    /// Handles the end of a binding cycle. On failure the pod is unreserved, forgotten and requeued, unless
    /// it was deleted.
    pub(super) fn finish_binding(
        &mut self,
        queued: QueuedPod,
        node: &str,
        profile: &Profile,
        failure: Option<&crate::Error>,
        now: Instant,
    ) {
        let Some(error) = failure else {
            return self.engine.drop_plans(&queued.pod.key);
        };
        let binding = Binding { pod: &queued.pod, node, volumes: None, devices: None };
        self.engine.unreserve(profile, &binding);
        if !self.engine.snapshot.is_assumed(&queued.pod.key) {
            // The pod is no longer assumed: its binding was observed, or it was deleted or recreated in the
            // meantime.
            return;
        }
        self.remove_assigned_pod(&queued.pod.key, now);
        if !matches!(error, crate::Error::Gone(_)) {
            self.queue.retry(queued, now);
        }
    }
}
