//! Relieves disk pressure: by stopping the local volumes that cause it, or else by reclaiming and evicting.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{
    EvictionManager, EvictionState, URGENT_CHECK_INTERVAL,
    attribution::{Baseline, DiskUsers},
    disk_usage::DiskUsage,
    eviction_for_own_usage,
    ranking::{is_worth_evicting, pod_usage, select_victim},
    thresholds::{EvictionFilesystem, StarvedResource, is_within},
};
use crate::{
    Result,
    host::availability::Signal,
    node::VOLUMES_FILL_DISK,
    pod::{
        pressure::{NodePressure, is_critical},
        spec::pod_ref,
        uid::{container_filter, uid_of},
    },
    state::events::Level,
    storage::volumes::{PodDirs, StoppedVolume, VolumeShortage, mounted_volume, writes_to_claim},
};

/// How long a measurement serves while the free space hardly changes. Volumes can fill a disk for days.
const MEASUREMENT_TTL: SignedDuration = SignedDuration::from_secs(60);
/// A measurement is outdated once the free space has changed by more than one part in this many.
const MEASUREMENT_TOLERANCE_PARTS: u64 = 8;
/// The number of checks for which a shortage that no active pod explains must last before a pod is evicted.
const CLEANUP_CHECKS: u32 = 10;

/// A period during which local volumes explain the disk pressure.
pub(super) struct VolumeEpisode {
    baseline: Baseline,
    /// The disk at the last measurement.
    pub(super) starved: StarvedResource,
    measured_at: Timestamp,
}

impl VolumeEpisode {
    /// Returns whether the last measurement still describes the disk.
    fn is_current(&self, starved: &StarvedResource, now: Timestamp) -> bool {
        let before = self.starved.threshold.available;
        starved.resource == self.starved.resource
            && starved.is_nearly_exhausted() == self.starved.is_nearly_exhausted()
            && starved.threshold.available.abs_diff(before) <= before / MEASUREMENT_TOLERANCE_PARTS
            && now.duration_since(self.measured_at).abs() < MEASUREMENT_TTL
    }
}

impl EvictionManager {
    /// Runs one round of the disk loop. `starved` is the disk resource whose threshold is met, if any.
    pub(super) async fn relieve_disk(
        &self,
        state: &mut EvictionState,
        starved: Option<StarvedResource>,
    ) -> Result<()> {
        let now = self.clock.now();
        let Some(starved) = starved else {
            self.recover(state, now).await;
            return self.evict_over_storage_limit(state, now).await;
        };

        // Limits that cannot be checked must not keep the pressure from being relieved.
        if let Err(error) = self.evict_over_storage_limit(state, now).await {
            tracing::warn!(%error, "failed to check the pods' storage limits, relieving the pressure anyway");
        }
        // The cleanup of an evicted pod may free enough.
        if !state.terminating.is_empty() {
            return Ok(());
        }

        if !state.episode.as_ref().is_some_and(|episode| episode.is_current(&starved, now)) {
            self.find_cause(state, starved).await;
        }
        self.stop_volumes(state).await;
        Ok(())
    }

    /// Publishes whether volumes explain the pressure, and reclaims or evicts for whatever they do not explain.
    async fn find_cause(&self, state: &mut EvictionState, starved: StarvedResource) {
        // Look at the volumes before reclaiming, which deletes other pods' logs and images for good.
        if !self.volumes.is_empty() {
            let usage = self.stats.disk_usage().await;
            let shortage = disk_users(starved, &usage).attribute(&Baseline::default());
            if shortage.is_some_and(|shortage| shortage.spares_images) {
                self.act_on_usage(state, starved, &usage).await;
                return;
            }
        }

        self.record_threshold_met(&starved);
        match self.reclaim_and_measure(state, starved).await {
            Some((starved, usage)) => self.act_on_usage(state, starved, &usage).await,
            None => self.recover(state, self.clock.now()).await,
        }
    }

    /// Returns the resource that is still starved and its users, or `None` if the shortage has ended meanwhile.
    async fn reclaim_and_measure(
        &self,
        state: &mut EvictionState,
        starved: StarvedResource,
    ) -> Option<(StarvedResource, DiskUsage)> {
        let starved = self.reclaim(starved, state).await?;
        let mut usage = self.stats.disk_usage().await;

        // A deleted pod holds its space for a moment longer, and evicting the next in line would hit a bystander.
        if self.may_end_with_cleanup(state, starved, &usage) {
            tracing::debug!(
                "no active pod explains the disk pressure, waiting for the cleanup of other pods"
            );
            if self.wait_for_cleanup(state, starved).await {
                return None;
            }
            usage = self.stats.disk_usage().await;
        }

        // The cause may also have gone during the measurement.
        let starved = self.check_thresholds(state).await?;
        Some((starved, usage))
    }

    /// Gives pods that have ended some time to free their space, and returns whether that ended the shortage.
    async fn wait_for_cleanup(&self, state: &mut EvictionState, starved: StarvedResource) -> bool {
        for _ in 0..CLEANUP_CHECKS {
            tokio::time::sleep(URGENT_CHECK_INTERVAL).await;
            if self.check_thresholds(state).await.is_none() {
                return true;
            }
        }

        // A pod may have left its logs behind since the first attempt to reclaim.
        self.reclaim(starved, state).await.is_none()
    }

    /// Returns whether the space is held by pods that have ended, or by nothing that was measured.
    fn may_end_with_cleanup(
        &self,
        state: &EvictionState,
        starved: StarvedResource,
        usage: &DiskUsage,
    ) -> bool {
        if disk_users(starved, usage).attribute(&Baseline::default()).is_some() {
            return false;
        }

        let candidates = self.candidates(state, &usage.pods);
        let active = candidates.iter().filter_map(|candidate| candidate.stats.as_ref());
        let used_by_active: u64 = active.map(|pod| pod_usage(pod, &starved)).sum();
        let used_by_all: u64 = usage.pods.iter().map(|pod| pod_usage(pod, &starved)).sum();
        let used_by_ended = used_by_all.saturating_sub(used_by_active);
        used_by_ended >= starved.shortage() || !is_worth_evicting(&starved, &candidates, 0)
    }

    /// Begins, continues or ends the episode according to a new measurement, and evicts a pod if that helps.
    async fn act_on_usage(&self, state: &mut EvictionState, starved: StarvedResource, usage: &DiskUsage) {
        let users = disk_users(starved, usage);
        let mut candidates = self.candidates(state, &usage.pods);

        // A baseline in bytes says nothing about inodes, or the other way round.
        let previous = state.episode.take().filter(|episode| episode.starved.resource == starved.resource);
        let is_new = previous.is_none();
        let baseline = match previous {
            Some(episode) => episode.baseline,
            None => users.baseline(),
        };

        let shortage = users.attribute(&baseline);
        if let Some(shortage) = &shortage {
            if is_new {
                self.report_shortage(shortage);
            }
            // While volumes are the cause, only a pod that takes the remaining room is evicted.
            let grown = users.grown_pods(&baseline);
            candidates.retain(|candidate| grown.contains(uid_of(&candidate.pod)));
            state.episode = Some(VolumeEpisode { baseline, starved, measured_at: self.clock.now() });
        }
        self.volumes.set_shortage(shortage);
        self.publish_conditions(state);

        if state.episode.is_none() {
            self.evict_one(state, &starved, &candidates, users.images).await;
        } else if let Some(victim) = select_victim(&starved, &candidates, self.clock.now()) {
            self.evict(&starved, victim, state).await;
        }
    }

    fn report_shortage(&self, shortage: &VolumeShortage) {
        tracing::warn!(reason = shortage.message.as_str(), "the disk is low on space or inodes");
        self.events.node(&self.config.node_name, Level::Warning, VOLUMES_FILL_DISK, shortage.message.clone());
    }

    /// Evicts the pods that write to stopped volumes. Once there are none, the other pods get the reserve.
    async fn stop_volumes(&self, state: &mut EvictionState) {
        let Some(shortage) = self.volumes.shortage() else { return };
        for pod in self.active_pods(state) {
            let Some(stopped) = self.stopped_volume_of(&pod, &shortage).await else { continue };

            // A pod without containers waits for its mount. Evicting it would only produce another successor.
            let containers = self.runtime.containers(&container_filter(uid_of(&pod))).await;
            let is_waiting = containers.is_ok_and(|containers| containers.is_empty());
            if !is_waiting && !is_critical(&pod) {
                let termination = eviction_for_own_usage(stopped.message.clone());
                self.request_eviction(state, pod_ref(&pod), termination).await;
            }
        }

        let is_full = state.episode.as_ref().is_some_and(|episode| episode.starved.is_nearly_exhausted());
        if is_full && state.terminating.is_empty() {
            self.volumes.release_reserve().await;
        }
    }

    /// Returns the first stopped volume to which a pod writes.
    async fn stopped_volume_of<'s>(
        &self,
        pod: &Pod,
        shortage: &'s VolumeShortage,
    ) -> Option<&'s StoppedVolume> {
        let owner = pod_ref(pod);
        let dirs = PodDirs::new(&self.config.root_dir, &owner.uid);
        for stopped in &shortage.stopped {
            let volume = &stopped.volume;
            if volume.namespace != owner.namespace || !writes_to_claim(pod, &volume.claim) {
                continue;
            }

            // A retained volume outlives its claim, whose name may since lead to another.
            if mounted_volume(&dirs, &volume.claim).await.is_none_or(|name| name == volume.name) {
                return Some(stopped);
            }
        }
        None
    }

    /// Handles a disk that meets no threshold.
    async fn recover(&self, state: &mut EvictionState, now: Timestamp) {
        if let Some(episode) = &state.episode {
            // Without a margin, the little that an eviction frees would let the successor start and be evicted too.
            let is_recent = is_within(self.config.eviction_pressure_transition, episode.measured_at, now);
            if is_recent && self.is_near_threshold(state) {
                return;
            }

            tracing::debug!("local volumes have stopped filling the disk");
            state.episode = None;
            state.thresholds.end_disk_pressure();
            state.conditions = NodePressure::NONE;
            self.publish_conditions(state);
        }
        self.volumes.set_shortage(None);

        // Filling the reserve takes space, which must not bring the pressure back.
        if !self.is_near_threshold(state) {
            self.volumes.fill_reserve().await;
        }
    }

    /// Returns whether using another percent of the disk would meet a threshold.
    fn is_near_threshold(&self, state: &EvictionState) -> bool {
        let mut signals = state.signals;
        for signal in Signal::ALL {
            let observed = &mut signals[signal];
            observed.available = observed.available.saturating_sub(observed.capacity / 100);
        }
        !self.config.eviction_hard.thresholds_met(&signals).is_empty()
    }
}

/// Selects the part of a measurement that is on the starved filesystem.
fn disk_users(starved: StarvedResource, usage: &DiskUsage) -> DiskUsers<'_> {
    let holds_volumes =
        !matches!(starved.filesystem, EvictionFilesystem::Image | EvictionFilesystem::ImagesOnly);
    DiskUsers {
        starved,
        volumes: if holds_volumes { &usage.volumes } else { &[] },
        pods: usage.pods.iter().map(|pod| (pod.pod_ref.clone(), pod_usage(pod, &starved))).collect(),
        images: if starved.filesystem.holds_images() { starved.resource.amount_of(usage.images) } else { 0 },
    }
}
