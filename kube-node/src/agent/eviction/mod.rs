//! Evicts pods from a node under memory, disk or PID pressure, and pods that exceed their ephemeral storage limits.
//!
//! `thresholds` evaluates the eviction thresholds, `reclaim` frees resources that no running pod needs, and
//! `ranking` picks the pod to evict. The pod's worker then stops and removes it, and the next eviction waits
//! for that cleanup.
//!
//! Disk signals have a separate loop, in `disk`, so that measuring disk usage never delays an eviction for memory
//! or PIDs. `attribution` decides whether local PersistentVolumes cause the disk pressure, which evictions cannot relieve.

mod attribution;
mod disk;
mod disk_usage;
mod ranking;
mod reclaim;
mod stats_provider;
#[cfg(test)]
mod tests;
mod thresholds;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube_shared_base::next_poll;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use self::{
    disk::VolumeEpisode,
    ranking::{
        EvictionCandidate, eviction_message, has_storage_limit, is_worth_evicting, select_victim,
        storage_limit_violation,
    },
    thresholds::{
        EvictionFilesystem, EvictionResource, SignalGroup, StarvedResource, ThresholdTracker, runs_out_within,
    },
};
use super::images::ImageReclaimer;
use crate::{
    Clock, Result,
    api::stats::summary::PodSummary,
    config::{Config, PodFilesMode, eviction::SIGNALS},
    container::ownership::PodOwnershipRecords,
    host::availability::SignalObservations,
    pod::{
        pressure::is_critical,
        spec::pod_ref,
        termination::{PodTermination, TerminationReason},
    },
    seam::{PodRef, Runtime},
    state::{
        events::{KubeletEventRecorder, Level},
        metrics::KubeletMetric,
        pod_table::PodTable,
        termination_stages::PodTerminationTracker,
    },
    storage::volumes::LocalVolumeTracker,
};

pub(super) use stats_provider::{EvictionStatsProvider, HostStatsProvider};

/// The capacity of the channel that carries eviction requests to the pod workers.
pub(super) const QUEUE_CAPACITY: usize = 16;
/// The interval between checks of pods' local storage limits.
const STORAGE_LIMIT_CHECK_INTERVAL: SignedDuration = SignedDuration::from_secs(60);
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

/// The UID of a pod to evict, and the reason for its termination.
pub(super) type EvictionRequest = (String, PodTermination);

/// Monitors node resources and evicts pods, like upstream's eviction manager.
pub(super) struct EvictionManager {
    pub(super) readings: Box<dyn EvictionStatsProvider>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) stages: PodTerminationTracker,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) metrics: crate::state::metrics::KubeletMetrics,
    pub(super) events: KubeletEventRecorder,
    pub(super) table: PodTable,
    pub(super) images: ImageReclaimer,
    pub(super) volumes: LocalVolumeTracker,
    pub(super) ownership: PodOwnershipRecords,
    pub(super) requests: mpsc::Sender<EvictionRequest>,
    pub(super) pressures: watch::Sender<[bool; 3]>,
}

/// The state that each of the eviction manager's loops keeps between synchronization rounds.
#[derive(Default)]
struct EvictionState {
    group: SignalGroup,
    signals: SignalObservations,
    thresholds: ThresholdTracker,
    /// The pressure conditions that follow from the thresholds.
    conditions: [bool; 3],
    /// The time of the last check of pods' local storage limits.
    last_storage_check: Option<Timestamp>,
    /// Evicted pods that are not cleaned up yet, each with its grace period deadline.
    terminating: Vec<(PodRef, Timestamp)>,
    /// The UIDs of evicted pods. The API server may not reflect their eviction yet, or may be unreachable.
    evicted: BTreeSet<String>,
    episode: Option<VolumeEpisode>,
}

impl EvictionManager {
    /// Checks the eviction thresholds periodically. Never returns.
    pub(super) async fn run(self) {
        if self.config.capacity.is_some() || self.config.files == PodFilesMode::Skip {
            // Eviction is disabled on a simulated node: a configured capacity does not describe this machine,
            // and a node that runs nothing uses no resources.
            self.volumes.set_shortage(None);
            std::future::pending::<()>().await;
        }
        SIGNALS.into_iter().for_each(|signal| self.metrics.declare(KubeletMetric::Evictions, signal));
        // Boxing keeps the loops' state out of every simulated node.
        Box::pin(futures::future::join(self.monitor(SignalGroup::Compute), self.monitor(SignalGroup::Disk)))
            .await;
    }

    async fn monitor(&self, group: SignalGroup) {
        let mut state = EvictionState { group, ..EvictionState::default() };
        let mut last_round = Instant::now();
        loop {
            let before = state.signals;
            let elapsed = std::mem::replace(&mut last_round, Instant::now()).elapsed();
            if let Err(error) = self.synchronize(&mut state).await {
                tracing::warn!(%error, "failed to get pod resource usage");
            }

            let mut next = next_poll(self.config.status_check);
            let horizon = self.config.status_check.saturating_mul(3);
            // The other replicas of a pod that leaks processes take what its eviction has freed within a second.
            let [_, _, has_pid_pressure] = state.conditions;
            if has_pid_pressure
                || !state.terminating.is_empty()
                || runs_out_within(horizon, &before, &state.signals, elapsed)
            {
                next = next.min(Instant::now() + URGENT_CHECK_INTERVAL);
            }
            tokio::time::sleep_until(next).await;
        }
    }

    async fn synchronize(&self, state: &mut EvictionState) -> Result<()> {
        // Check which evicted pods are cleaned up before reading the eviction signals, so that the signals
        // include the resources that those pods have freed.
        self.forget_cleaned_up(state, self.clock.now()).await;
        let starved = self.check_thresholds(state).await;
        if state.group == SignalGroup::Disk {
            return self.relieve_disk(state, starved).await;
        }

        let Some(starved) = starved else { return Ok(()) };
        if state.terminating.is_empty() {
            self.record_threshold_met(&starved);
            let candidates = self.candidates(state, &self.readings.usage(starved.resource).await?);
            self.evict_one(state, &starved, &candidates, 0).await;
        }
        Ok(())
    }

    /// Updates the node's pressure conditions, and returns the resource to reclaim.
    async fn check_thresholds(&self, state: &mut EvictionState) -> Option<StarvedResource> {
        state.signals = self.readings.read_signals(state.group).await;
        let (conditions, starved) = state.thresholds.evaluate(&self.config, &state.signals, self.clock.now());
        state.conditions = conditions;
        self.publish_conditions(state);
        let mut starved = starved?;
        if starved.resource.is_on_disk() && self.readings.has_layers_on_node_fs().await {
            starved.filesystem = starved.filesystem.with_layers_on_node_fs();
        }
        Some(starved)
    }

    /// Publishes the conditions of one loop. `DiskPressure` taints the node for all namespaces, so local volumes cause it
    /// only if the disk is nearly exhausted.
    fn publish_conditions(&self, state: &EvictionState) {
        let [memory, disk, pids] = state.conditions;
        let has_room = state.episode.as_ref().is_some_and(|episode| !episode.starved.is_nearly_exhausted());
        self.pressures.send_if_modified(|current| {
            let updated = match state.group {
                SignalGroup::Compute => [memory, current[1], pids],
                SignalGroup::Disk => [current[0], disk && !has_room, current[2]],
            };
            std::mem::replace(current, updated) != updated
        });
    }

    fn record_threshold_met(&self, starved: &StarvedResource) {
        let text = format!("Attempting to reclaim {}", starved.resource.name());
        self.events.node(&self.config.node_name, Level::Warning, "EvictionThresholdMet", text);
    }

    async fn forget_cleaned_up(&self, state: &mut EvictionState, now: Timestamp) {
        state.evicted.retain(|uid| self.table.get_stored(uid).is_some());
        let timeout = if state.group == SignalGroup::Disk { DISK_CLEANUP_TIMEOUT } else { CLEANUP_TIMEOUT };
        for (pod, deadline) in std::mem::take(&mut state.terminating) {
            if now < deadline + timeout
                && (self.stages.is_running(&pod.uid)
                    || tokio::time::timeout(STEP_TIMEOUT, self.has_leftovers(&pod)).await.unwrap_or(true))
            {
                state.terminating.push((pod, deadline));
            }
        }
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
        let active = self.table.matching(|pod| !pod.is_terminal && !state.evicted.contains(&pod.pod_ref.uid));
        active.iter().map(|pod| pod.get()).collect()
    }

    /// Pairs the active pods with their resource usage.
    fn candidates(&self, state: &EvictionState, used: &[PodSummary]) -> Vec<EvictionCandidate> {
        let mut candidates = Vec::new();
        for pod in self.active_pods(state) {
            let uid = pod_ref(&pod).uid;
            let stats = used.iter().find(|stats| stats.pod_ref.uid == uid).cloned();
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
        match select_victim(starved, candidates, self.clock.now()) {
            Some(victim) if is_worth_evicting(starved, candidates, images) => {
                self.evict(starved, victim, state).await
            }
            _ => tracing::warn!(resource = starved.resource.name(), "no pod can be evicted to free enough"),
        }
    }

    async fn evict(
        &self,
        starved: &StarvedResource,
        candidate: &EvictionCandidate,
        state: &mut EvictionState,
    ) {
        let pod_grace =
            candidate.pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(30);
        let max_grace = i64::try_from(self.config.eviction_max_pod_grace.as_secs()).unwrap_or(i64::MAX);
        let grace = if starved.is_hard { 1 } else { pod_grace.min(max_grace) };
        self.metrics.observe(KubeletMetric::Evictions, SIGNALS[starved.threshold.signal], Duration::ZERO);
        self.request_eviction(
            state,
            pod_ref(&candidate.pod),
            eviction_message(starved, candidate),
            grace,
            true,
        )
        .await;
    }

    /// Evicts pods that exceed their local storage limits.
    async fn evict_over_storage_limit(&self, state: &mut EvictionState, now: Timestamp) -> Result<()> {
        let is_due = state
            .last_storage_check
            .is_none_or(|last| now.duration_since(last) >= STORAGE_LIMIT_CHECK_INTERVAL);
        if !is_due {
            return Ok(());
        }
        state.last_storage_check = Some(now);
        if !self.active_pods(state).iter().any(|pod| has_storage_limit(pod)) {
            return Ok(());
        }

        let used = self.readings.usage(EvictionResource::Storage).await?;
        for candidate in self.candidates(state, &used) {
            if !is_critical(&candidate.pod)
                && let Some(message) = storage_limit_violation(&candidate)
            {
                self.request_eviction(state, pod_ref(&candidate.pod), message, 1, false).await;
            }
        }
        Ok(())
    }

    async fn request_eviction(
        &self,
        state: &mut EvictionState,
        pod: PodRef,
        message: String,
        grace: i64,
        disrupts: bool,
    ) {
        let uid = pod.uid.clone();
        state
            .terminating
            .push((pod, self.clock.now() + SignedDuration::from_secs(grace.clamp(0, 24 * 3600))));
        state.evicted.insert(uid.clone());
        tracing::info!(uid, reason = message, "evicting a pod");
        let ending = PodTermination {
            reason: TerminationReason::Evicted,
            message,
            grace: Some(grace),
            is_disruption: disrupts,
        };
        // Ignore a failure to send the eviction request: the receiver is closed when the kubelet shuts down.
        let _closed = self.requests.send((uid, ending)).await;
    }
}
