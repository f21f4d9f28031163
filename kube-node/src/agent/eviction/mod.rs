//! Evicts pods from a node under memory, disk or PID pressure, and pods that exceed their ephemeral storage limits.
//!
//! `thresholds` evaluates the eviction thresholds, `reclaim` frees resources that no running pod needs, and
//! `ranking` picks the pod to evict. The pod's worker then stops and removes it, and the next eviction waits
//! for that cleanup.

mod ranking;
mod reclaim;
mod stats_provider;
#[cfg(test)]
mod tests;
mod thresholds;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube_api_clock::next_poll;
use tokio::sync::{mpsc, watch};

use self::{
    ranking::{
        EvictionCandidate, eviction_message, has_storage_limit, select_victim, storage_limit_violation,
    },
    thresholds::{EvictionFilesystem, EvictionResource, StarvedResource, ThresholdTracker},
};
use super::images::ImageReclaimer;
use crate::{
    Clock, Result,
    config::{Config, PodFilesMode, eviction::SIGNALS},
    pod::{
        phase::is_pod_terminal,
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
    pub(super) requests: mpsc::Sender<EvictionRequest>,
    pub(super) pressures: watch::Sender<[bool; 3]>,
}

/// The state that the eviction manager keeps between synchronization rounds.
#[derive(Default)]
struct EvictionState {
    thresholds: ThresholdTracker,
    /// The time of the last check of pods' local storage limits.
    last_storage_check: Option<Timestamp>,
    /// Evicted pods that are not cleaned up yet, each with its grace period deadline.
    terminating: Vec<(PodRef, Timestamp)>,
    /// The UIDs of evicted pods. The API server may not reflect their eviction yet, or may be unreachable.
    evicted: BTreeSet<String>,
}

impl EvictionManager {
    /// Checks the eviction thresholds periodically. Never returns.
    pub(super) async fn run(self) {
        if self.config.capacity.is_some() || self.config.files == PodFilesMode::Skip {
            // Eviction is disabled on a simulated node: a configured capacity does not describe this machine,
            // and a node that runs nothing uses no resources.
            std::future::pending::<()>().await;
        }
        let mut state = EvictionState::default();
        SIGNALS.into_iter().for_each(|signal| self.metrics.declare(KubeletMetric::Evictions, signal));
        loop {
            if let Err(error) = self.synchronize(&mut state).await {
                tracing::warn!(%error, "failed to get pod resource usage");
            }
            tokio::time::sleep_until(next_poll(self.config.status_check)).await;
        }
    }

    async fn synchronize(&self, state: &mut EvictionState) -> Result<()> {
        let now = self.clock.now();
        // Check which evicted pods are cleaned up before reading the eviction signals, so that the signals
        // include the resources that those pods have freed.
        self.forget_cleaned_up(state, now).await;
        let starved = self.check_thresholds(state).await;
        let is_on_disk = starved.is_none_or(|starved| starved.resource.is_on_disk());
        let is_awaited =
            |(_, deadline): &(PodRef, Timestamp)| is_on_disk || now < *deadline + CLEANUP_TIMEOUT;
        if self.evict_over_storage_limit(state, now).await? || state.terminating.iter().any(is_awaited) {
            return Ok(());
        }
        let Some(starved) = starved else { return Ok(()) };
        let text = format!("Attempting to reclaim {}", starved.resource.name());
        self.events.node(&self.config.node_name, Level::Warning, "EvictionThresholdMet", text);
        let Some(starved) = self.reclaim(starved, state).await else { return Ok(()) };
        let candidates = self.candidates(state, starved.resource, |_| true).await?;
        match select_victim(&starved, &candidates) {
            Some(candidate) => self.evict(&starved, candidate, state).await,
            None => tracing::warn!(resource = starved.resource.name(), "no pod can be evicted"),
        }
        Ok(())
    }

    /// Updates the node's pressure conditions, and returns the resource to reclaim.
    async fn check_thresholds(&self, state: &mut EvictionState) -> Option<StarvedResource> {
        let available = self.readings.read_signals().await;
        let (pressures, starved) = state.thresholds.evaluate(&self.config, &available, self.clock.now());
        self.pressures.send_if_modified(|current| std::mem::replace(current, pressures) != pressures);
        let mut starved = starved?;
        if starved.resource.is_on_disk() && self.readings.has_layers_on_node_fs().await {
            starved.filesystem = starved.filesystem.with_layers_on_node_fs();
        }
        Some(starved)
    }

    async fn forget_cleaned_up(&self, state: &mut EvictionState, now: Timestamp) {
        state.evicted.retain(|uid| self.table.get_stored(uid).is_some());
        for (pod, deadline) in std::mem::take(&mut state.terminating) {
            if now < deadline + DISK_CLEANUP_TIMEOUT
                && (self.stages.is_running(&pod.uid) || self.has_leftovers(&pod).await)
            {
                state.terminating.push((pod, deadline));
            }
        }
    }

    /// Under disk pressure, removes dead containers and then unused images. Returns the resource that is
    /// still starved, if any.
    async fn reclaim(&self, starved: StarvedResource, state: &mut EvictionState) -> Option<StarvedResource> {
        if !starved.resource.is_on_disk() {
            return Some(starved);
        }
        if starved.filesystem != EvictionFilesystem::ImagesOnly {
            self.remove_dead_containers().await;
        }
        if starved.filesystem.holds_images() {
            self.images.delete_unused_images().await;
        }
        tokio::time::sleep(RECLAIM_SETTLE_DELAY).await;
        self.check_thresholds(state).await
    }

    /// Returns the evictable pods with their resource usage.
    async fn candidates(
        &self,
        state: &EvictionState,
        resource: EvictionResource,
        predicate: fn(&Pod) -> bool,
    ) -> Result<Vec<EvictionCandidate>> {
        let is_evicted = |pod: &Pod| state.evicted.contains(&pod_ref(pod).uid);
        let is_evictable =
            |pod: &Arc<Pod>| !is_pod_terminal(pod) && !is_critical(pod) && !is_evicted(pod) && predicate(pod);
        let pods: Vec<Arc<Pod>> = self.table.all().into_iter().filter(is_evictable).collect();
        if pods.is_empty() {
            return Ok(Vec::new());
        }
        let used = self.readings.usage(resource).await?.pods;
        let stats_of = |pod: &Pod| used.iter().find(|stats| stats.pod_ref.uid == pod_ref(pod).uid).cloned();
        Ok(pods.into_iter().map(|pod| EvictionCandidate { stats: stats_of(&pod), pod }).collect())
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

    /// Evicts pods that exceed their local storage limits, and returns whether there were any.
    async fn evict_over_storage_limit(&self, state: &mut EvictionState, now: Timestamp) -> Result<bool> {
        let is_due = state
            .last_storage_check
            .is_none_or(|last| now.duration_since(last) >= STORAGE_LIMIT_CHECK_INTERVAL);
        if !is_due {
            return Ok(false);
        }
        state.last_storage_check = Some(now);
        let mut any = false;
        for candidate in self.candidates(state, EvictionResource::Storage, has_storage_limit).await? {
            if let Some(message) = storage_limit_violation(&candidate) {
                any = true;
                self.request_eviction(state, pod_ref(&candidate.pod), message, 1, false).await;
            }
        }
        Ok(any)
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
