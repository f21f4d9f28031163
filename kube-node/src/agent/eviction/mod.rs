//! Evicts pods from a node under memory, disk or PID pressure, and pods that exceed their ephemeral storage limits.
//!
//! `thresholds` evaluates the eviction thresholds, `reclaim` frees resources that no running pod needs, and
//! `ranking` picks the pod to evict. The pod's worker then stops and removes it, and the next eviction waits
//! for that cleanup.
//!
//! Disk signals have a separate loop, in `disk`, so that measuring disk usage never delays an eviction for memory
//! or PIDs. `attribution` decides whether local PersistentVolumes cause the disk pressure, which evictions cannot
//! relieve. `limits` checks the pods' own storage limits. `trash` erases deleted volumes, before a short disk has any
//! other effect.

mod attribution;
mod disk;
mod disk_usage;
mod limits;
mod ranking;
mod reclaim;
mod stats_provider;
#[cfg(test)]
mod tests;
mod thresholds;
mod trash;

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube_shared_base::next_poll;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use self::{
    disk::VolumeEpisode,
    limits::{has_storage_limit, storage_limit_violation},
    ranking::{EvictionCandidate, eviction_message, is_worth_evicting, select_victim},
    thresholds::{
        EvictionFilesystem, EvictionResource, SignalGroup, StarvedResource, ThresholdTracker, runs_out_within,
    },
};
use super::images::ImageReclaimer;
use crate::{
    Clock, Result,
    api::stats::summary::PodSummary,
    config::{Config, PodFilesMode},
    container::ownership::PodOwnershipRecords,
    host::availability::{Signal, SignalObservations},
    pod::{
        plan::termination_grace_seconds,
        pressure::{NodePressure, is_critical},
        spec::pod_ref,
        termination::{PodTermination, TerminationReason},
        uid::{PodUid, PodUidSet, uid_of},
    },
    seam::{PodRef, Runtime},
    state::{
        events::{KubeletEventRecorder, Level},
        metrics::{CounterMetric, KubeletMetrics},
        pod_table::PodTable,
        termination_stages::PodTerminationTracker,
    },
    storage::volumes::{LocalVolumeTracker, Trash},
};

pub(super) use stats_provider::{EvictionStatsProvider, HostStatsProvider};

/// The capacity of the channel that carries eviction requests to the pod workers.
pub(super) const QUEUE_CAPACITY: usize = 16;
/// The interval between checks of pods' local storage limits.
const STORAGE_LIMIT_CHECK_INTERVAL: SignedDuration = SignedDuration::from_secs(60);
/// The grace period of a pod that has to stop at once.
const IMMEDIATE_GRACE_SECONDS: i64 = 1;
/// The longest grace period that the next eviction waits for.
const MAX_AWAITED_GRACE_SECONDS: i64 = 24 * 3600;
/// How long the next eviction waits for an evicted pod's cleanup, on top of its grace period.
const CLEANUP_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// The cleanup timeout under disk pressure, where millions of files may have to be deleted.
const DISK_CLEANUP_TIMEOUT: SignedDuration = SignedDuration::from_secs(120);
/// The time allowed for deleted data to show up as free space. containerd removes snapshots in the
/// background, and XFS and Btrfs free blocks asynchronously.
const RECLAIM_SETTLE_DELAY: Duration = Duration::from_secs(2);
/// The timeout for a step that a hung runtime, volume or API server could stall.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks while a resource is running out, an evicted pod is stopping, or the node has
/// `PIDPressure`.
const URGENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A resource is running out if it would be exhausted within this many regular checks.
const LOOKAHEAD_CHECKS: u32 = 3;

/// Asks the pod dispatcher to evict a pod.
pub(super) struct EvictionRequest {
    pub(super) uid: PodUid,
    pub(super) termination: PodTermination,
}

/// Monitors node resources and evicts pods, like upstream's eviction manager.
pub(super) struct EvictionManager {
    pub(super) stats: Box<dyn EvictionStatsProvider>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) stages: PodTerminationTracker,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) metrics: KubeletMetrics,
    pub(super) events: KubeletEventRecorder,
    pub(super) table: PodTable,
    pub(super) images: ImageReclaimer,
    pub(super) volumes: LocalVolumeTracker,
    /// `None` on a node without local volumes.
    pub(super) trash: Option<Trash>,
    pub(super) ownership: PodOwnershipRecords,
    pub(super) requests: mpsc::Sender<EvictionRequest>,
    pub(super) pressures: watch::Sender<NodePressure>,
}

/// The state that each of the eviction manager's loops keeps between synchronization rounds.
#[derive(Default)]
struct EvictionState {
    group: SignalGroup,
    signals: SignalObservations,
    thresholds: ThresholdTracker,
    /// The pressure conditions that follow from the thresholds.
    conditions: NodePressure,
    /// The time of the last check of pods' local storage limits.
    last_storage_check: Option<Timestamp>,
    /// Evicted pods that are not cleaned up yet.
    terminating: Vec<TerminatingPod>,
    /// All evicted pods. The API server may not reflect their eviction yet, or may be unreachable.
    evicted: PodUidSet,
    episode: Option<VolumeEpisode>,
}

struct TerminatingPod {
    pod: PodRef,
    grace_deadline: Timestamp,
}

impl EvictionManager {
    /// Checks the eviction thresholds and the trash periodically. Never returns.
    pub(super) async fn run(self) {
        match &self.trash {
            Some(trash) => {
                Box::pin(futures::future::join(self.collect_trash(trash), self.monitor_thresholds())).await;
            }
            None => self.monitor_thresholds().await,
        }
    }

    async fn monitor_thresholds(&self) {
        if self.config.capacity.is_some() || self.config.files == PodFilesMode::Skip {
            // Eviction is disabled on a simulated node: a configured capacity does not describe this machine,
            // and a node that runs nothing uses no resources.
            self.volumes.set_shortage(None);
            std::future::pending::<()>().await;
        }

        for signal in Signal::ALL {
            self.metrics.declare(CounterMetric::Evictions, Some(signal.name()));
        }

        // Boxing keeps the loops' state out of every simulated node.
        Box::pin(futures::future::join(self.monitor(SignalGroup::Compute), self.monitor(SignalGroup::Disk)))
            .await;
    }

    async fn monitor(&self, group: SignalGroup) {
        let mut state = EvictionState { group, ..EvictionState::default() };
        let mut last_round = Instant::now();
        loop {
            let previous_signals = state.signals;
            let elapsed = last_round.elapsed();
            last_round = Instant::now();
            if let Err(error) = self.synchronize(&mut state).await {
                tracing::warn!(%error, "failed to get pod resource usage, evicting no pod in this round");
            }

            let mut next = next_poll(self.config.status_check);
            let horizon = self.config.status_check.saturating_mul(LOOKAHEAD_CHECKS);
            // The other replicas of a pod that leaks processes take what its eviction has freed within a second.
            if state.conditions.pids
                || !state.terminating.is_empty()
                || runs_out_within(horizon, &previous_signals, &state.signals, elapsed)
            {
                next = next.min(Instant::now() + URGENT_CHECK_INTERVAL);
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Runs one round of a loop.
    async fn synchronize(&self, state: &mut EvictionState) -> Result<()> {
        // Check which evicted pods are cleaned up before reading the eviction signals, so that the signals
        // include the resources that those pods have freed.
        self.forget_cleaned_up(state, self.clock.now()).await;
        let starved = self.check_thresholds(state).await;
        if state.group == SignalGroup::Disk {
            return self.relieve_disk(state, starved).await;
        }

        // Pods are evicted one at a time, because the previous one may free enough.
        let Some(starved) = starved else { return Ok(()) };
        if !state.terminating.is_empty() {
            return Ok(());
        }

        self.record_threshold_met(&starved);
        let usage = self.stats.usage(starved.resource).await?;
        let candidates = self.candidates(state, &usage);
        self.evict_one(state, &starved, &candidates, 0).await;
        Ok(())
    }

    /// Updates the node's pressure conditions, and returns the resource to reclaim.
    async fn check_thresholds(&self, state: &mut EvictionState) -> Option<StarvedResource> {
        state.signals = match (&self.trash, state.group) {
            (Some(trash), SignalGroup::Disk) => self.read_signals_after_erasing(trash).await,
            _ => self.stats.read_signals(state.group).await,
        };
        let (conditions, starved) = state.thresholds.evaluate(&self.config, &state.signals, self.clock.now());
        state.conditions = conditions;
        self.publish_conditions(state);

        let mut starved = starved?;
        if starved.resource.is_on_disk() && self.stats.has_layers_on_node_fs().await {
            starved.filesystem = starved.filesystem.with_layers_on_node_fs();
        }
        Some(starved)
    }

    /// Publishes the conditions of one loop, and keeps those of the other.
    fn publish_conditions(&self, state: &EvictionState) {
        // `DiskPressure` taints the node for all namespaces, so local volumes cause it only if the disk is nearly
        // exhausted.
        let has_room = state.episode.as_ref().is_some_and(|episode| !episode.starved.is_nearly_exhausted());

        self.pressures.send_if_modified(|pressure| {
            let previous = *pressure;
            match state.group {
                SignalGroup::Compute => {
                    pressure.memory = state.conditions.memory;
                    pressure.pids = state.conditions.pids;
                }
                SignalGroup::Disk => pressure.disk = state.conditions.disk && !has_room,
            }
            *pressure != previous
        });
    }

    fn record_threshold_met(&self, starved: &StarvedResource) {
        let message = format!("Attempting to reclaim {}", starved.resource.name());
        self.events.node(&self.config.node_name, Level::Warning, "EvictionThresholdMet", message);
    }

    /// Stops waiting for the evicted pods that are cleaned up, or whose cleanup takes too long.
    async fn forget_cleaned_up(&self, state: &mut EvictionState, now: Timestamp) {
        state.evicted.retain(|uid| self.table.get_stored(uid.as_str()).is_some());

        let timeout = if state.group == SignalGroup::Disk { DISK_CLEANUP_TIMEOUT } else { CLEANUP_TIMEOUT };
        for terminating in std::mem::take(&mut state.terminating) {
            if now >= terminating.grace_deadline + timeout {
                tracing::debug!(pod = %terminating.pod, "giving up waiting for the cleanup of an evicted pod");
            } else if self.holds_resources(&terminating.pod).await {
                state.terminating.push(terminating);
            }
        }
    }

    /// Returns whether an evicted pod still runs or has leftovers. A check that hangs counts as `true`.
    async fn holds_resources(&self, pod: &PodRef) -> bool {
        self.stages.is_running(&pod.uid)
            || tokio::time::timeout(STEP_TIMEOUT, self.has_leftovers(pod)).await.unwrap_or(true)
    }

    /// Removes dead containers, deleted pods' logs and then unused images. Returns the resource that is still starved,
    /// if any.
    async fn reclaim(&self, starved: StarvedResource, state: &mut EvictionState) -> Option<StarvedResource> {
        if starved.filesystem != EvictionFilesystem::ImagesOnly {
            self.remove_dead_containers().await;
            self.remove_logs_of_deleted_pods().await;
        }
        if starved.filesystem.holds_images() {
            self.images.delete_unused_images().await;
        }

        tokio::time::sleep(RECLAIM_SETTLE_DELAY).await;
        self.check_thresholds(state).await
    }

    /// Returns the pods that have neither finished nor been evicted.
    fn active_pods(&self, state: &EvictionState) -> Vec<Arc<Pod>> {
        let active =
            self.table.matching(|pod| !pod.is_terminal && !state.evicted.contains(pod.pod_ref.uid.as_str()));
        active.iter().map(|pod| pod.get()).collect()
    }

    /// Pairs the active pods with their resource usage.
    fn candidates(&self, state: &EvictionState, usage: &[PodSummary]) -> Vec<EvictionCandidate> {
        let mut candidates = Vec::new();
        for pod in self.active_pods(state) {
            let stats = usage.iter().find(|stats| stats.pod_ref.uid == uid_of(&pod)).cloned();
            candidates.push(EvictionCandidate { pod, stats });
        }
        candidates
    }

    /// Evicts the first pod in eviction order, if enough can be reclaimed. `images` is the amount of the starved resource
    /// that container images use.
    async fn evict_one(
        &self,
        state: &mut EvictionState,
        starved: &StarvedResource,
        candidates: &[EvictionCandidate],
        images: u64,
    ) {
        if let Some(victim) = select_victim(starved, candidates, self.clock.now())
            && is_worth_evicting(starved, candidates, images)
        {
            self.evict(starved, victim, state).await;
        } else {
            tracing::warn!(resource = starved.resource.name(), "no pod can be evicted to free enough");
        }
    }

    /// Evicts a pod to relieve node pressure, which counts as a disruption.
    async fn evict(
        &self,
        starved: &StarvedResource,
        candidate: &EvictionCandidate,
        state: &mut EvictionState,
    ) {
        let grace = if starved.is_hard {
            IMMEDIATE_GRACE_SECONDS
        } else {
            let max_grace = i64::try_from(self.config.eviction_max_pod_grace.as_secs()).unwrap_or(i64::MAX);
            termination_grace_seconds(&candidate.pod).min(max_grace)
        };
        let termination = PodTermination {
            reason: TerminationReason::Evicted,
            message: eviction_message(starved, candidate),
            grace: Some(grace),
            is_disruption: true,
        };

        self.metrics.increment(CounterMetric::Evictions, Some(starved.threshold.signal.name()));
        self.request_eviction(state, pod_ref(&candidate.pod), termination).await;
    }

    /// Evicts pods that exceed their local storage limits, if a check is due.
    async fn evict_over_storage_limit(&self, state: &mut EvictionState, now: Timestamp) -> Result<()> {
        if state
            .last_storage_check
            .is_some_and(|last| now.duration_since(last) < STORAGE_LIMIT_CHECK_INTERVAL)
        {
            return Ok(());
        }
        state.last_storage_check = Some(now);

        // Measuring the usage walks all volumes and logs, which is wasted if no pod has a limit.
        if !self.active_pods(state).iter().any(|pod| has_storage_limit(pod)) {
            return Ok(());
        }

        let usage = self.stats.usage(EvictionResource::Storage).await?;
        for candidate in self.candidates(state, &usage) {
            if !is_critical(&candidate.pod)
                && let Some(message) = storage_limit_violation(&candidate)
            {
                self.request_eviction(state, pod_ref(&candidate.pod), eviction_for_own_usage(message)).await;
            }
        }
        Ok(())
    }

    async fn request_eviction(&self, state: &mut EvictionState, pod: PodRef, termination: PodTermination) {
        let uid = PodUid::from(pod.uid.as_str());
        let grace = termination.grace.unwrap_or_default().clamp(0, MAX_AWAITED_GRACE_SECONDS);
        let grace_deadline = self.clock.now() + SignedDuration::from_secs(grace);
        state.terminating.push(TerminatingPod { pod, grace_deadline });
        state.evicted.insert(uid.clone());

        tracing::info!(uid = uid.as_str(), reason = termination.message.as_str(), "evicting a pod");
        // Ignore a failure to send the eviction request: the receiver is closed when the kubelet shuts down.
        let _closed = self.requests.send(EvictionRequest { uid, termination }).await;
    }
}

/// Returns the termination of a pod that has used more than it may. That is the pod's fault, and no disruption.
fn eviction_for_own_usage(message: String) -> PodTermination {
    PodTermination {
        reason: TerminationReason::Evicted,
        message,
        grace: Some(IMMEDIATE_GRACE_SECONDS),
        is_disruption: false,
    }
}
