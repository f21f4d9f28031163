//! Relieves disk pressure: by stopping the local volumes that cause it, or else by reclaiming and evicting.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{
    EvictionManager, EvictionState, URGENT_CHECK_INTERVAL,
    attribution::{Baseline, DiskUsers},
    disk_usage::DiskUsage,
    ranking::{is_worth_evicting, pod_usage, select_victim},
    reclaim::pod_containers,
    thresholds::{EvictionFilesystem, StarvedResource, is_within},
};
use crate::{
    Result,
    pod::{pressure::is_critical, spec::pod_ref},
    state::events::Level,
    storage::volumes::{PodDirs, StoppedVolume, VolumeShortage, mounted_volume, writes_to_claim},
};

/// How long a measurement serves while the free space hardly changes. Volumes can fill a disk for days.
const MEASUREMENT_TTL: SignedDuration = SignedDuration::from_secs(60);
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
    fn is_current(&self, starved: &StarvedResource, now: Timestamp) -> bool {
        let before = self.starved.threshold.available;
        starved.resource == self.starved.resource
            && starved.is_nearly_exhausted() == self.starved.is_nearly_exhausted()
            && starved.threshold.available.abs_diff(before) <= before / 8
            && now.duration_since(self.measured_at).abs() < MEASUREMENT_TTL
    }
}

impl EvictionManager {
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
            tracing::warn!(%error, "failed to check the pods' storage limits");
        }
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
            let usage = self.readings.disk_usage().await;
            let shortage = disk_users(starved, &usage).attribute(&Baseline::default());
            if shortage.is_some_and(|shortage| shortage.spares_images) {
                return self.act_on_usage(state, starved, &usage).await;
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
        let mut usage = self.readings.disk_usage().await;

        // A deleted pod holds its space for a moment longer, and evicting the next in line would hit a bystander.
        if self.may_end_with_cleanup(state, starved, &usage) {
            for _ in 0..CLEANUP_CHECKS {
                tokio::time::sleep(URGENT_CHECK_INTERVAL).await;
                self.check_thresholds(state).await?;
            }
            // The pod may have left its logs behind since the first attempt.
            self.reclaim(starved, state).await?;
            usage = self.readings.disk_usage().await;
        }

        // The cause may also have gone during the measurement.
        Some((self.check_thresholds(state).await?, usage))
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
        let of_all: u64 = usage.pods.iter().map(|pod| pod_usage(pod, &starved)).sum();
        let active = candidates.iter().filter_map(|candidate| candidate.stats.as_ref());
        let of_active: u64 = active.map(|pod| pod_usage(pod, &starved)).sum();
        of_all.saturating_sub(of_active) >= starved.shortage() || !is_worth_evicting(&starved, &candidates, 0)
    }

    async fn act_on_usage(&self, state: &mut EvictionState, starved: StarvedResource, usage: &DiskUsage) {
        let users = disk_users(starved, usage);
        let previous = state.episode.take().filter(|episode| episode.starved.resource == starved.resource);
        let is_new = previous.is_none();
        let baseline = previous.map_or_else(|| users.baseline(), |episode| episode.baseline);
        let mut candidates = self.candidates(state, &usage.pods);

        let shortage = users.attribute(&baseline);
        if let Some(VolumeShortage { message, .. }) = &shortage {
            if is_new {
                tracing::warn!(reason = message, "the disk is low on space or inodes");
                self.events.node(
                    &self.config.node_name,
                    Level::Warning,
                    crate::node::VOLUMES_FILL_DISK,
                    message.clone(),
                );
            }
            let grown = users.grown_pods(&baseline);
            candidates.retain(|candidate| grown.contains(&pod_ref(&candidate.pod).uid));
            state.episode = Some(VolumeEpisode { baseline, starved, measured_at: self.clock.now() });
        }
        self.volumes.set_shortage(shortage);
        self.publish_conditions(state);

        if state.episode.is_none() {
            self.evict_one(state, &starved, &candidates, users.images).await;
        } else if let Some(grown) = select_victim(&starved, &candidates, self.clock.now()) {
            self.evict(&starved, grown, state).await;
        }
    }

    /// Evicts the pods that write to stopped volumes. Once there are none, the other pods get the reserve.
    async fn stop_volumes(&self, state: &mut EvictionState) {
        let Some(shortage) = self.volumes.shortage() else { return };
        for pod in self.active_pods(state) {
            let owner = pod_ref(&pod);
            let Some(stopped) = self.stopped_volume_of(&pod, &shortage).await else { continue };

            // A pod without containers waits for its mount. Evicting it would only produce another successor.
            let is_waiting = pod_containers(&*self.runtime, &owner).await.is_ok_and(|all| all.is_empty());
            if !is_waiting && !is_critical(&pod) {
                self.request_eviction(state, owner, stopped.message.clone(), 1, false).await;
            }
        }

        let is_full = state.episode.as_ref().is_some_and(|episode| episode.starved.is_nearly_exhausted());
        if is_full && state.terminating.is_empty() {
            self.volumes.release_reserve().await;
        }
    }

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
            let is_recent = is_within(self.config.eviction_pressure_transition, now)(episode.measured_at);
            if is_recent && self.is_near_threshold(state) {
                return;
            }
            state.episode = None;
            state.thresholds.end_disk_pressure();
            state.conditions = [false; 3];
            self.publish_conditions(state);
        }
        self.volumes.set_shortage(None);

        if !self.is_near_threshold(state) {
            self.volumes.fill_reserve().await;
        }
    }

    /// Returns whether using another percent of the disk would meet a threshold.
    fn is_near_threshold(&self, state: &EvictionState) -> bool {
        let mut signals = state.signals;
        for signal in &mut signals {
            signal.available = signal.available.saturating_sub(signal.capacity / 100);
        }
        !self.config.eviction_hard.thresholds_met(&signals).is_empty()
    }
}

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
