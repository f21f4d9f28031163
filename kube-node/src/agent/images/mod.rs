//! Image garbage collection: removes unused images when the disk gets full.
//!
//! A periodic check frees space between the high and the low threshold, and removes images that have been unused
//! for the maximum age. Under disk pressure, the eviction manager asks for all unused images to be removed.
//! `policy` selects the images.

mod policy;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use jiff::{SignedDuration, Timestamp};
use kube_shared_telemetry::trace::Tracer;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use self::policy::{DISABLED_PERCENT, ImageRecord, bytes_to_free, is_used, removable_images};
use crate::{
    Clock, Result,
    config::{Config, PodFilesMode},
    container::image::ImagePullManager,
    host::availability::{Availability, image_fs_availability},
    seam::{ContainerFilter, ImageStatus, Runtime},
    state::events::{KubeletEventRecorder, Level},
    storage::volumes::LocalVolumeTracker,
};

const GC_SPAN: &str = "Images/GarbageCollect";
/// The number of the eviction manager's checks for which a collection waits to hear whether local volumes fill
/// the disk.
const VOLUME_VERDICT_CHECKS: u32 = 2;
/// An amount to free that is never reached, so that every eligible image is removed.
const AS_MUCH_AS_POSSIBLE: u64 = u64::MAX;

/// The node's image garbage collector.
pub(super) struct ImageGcManager {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) clock: Clock,
    pub(super) config: Arc<Config>,
    pub(super) events: KubeletEventRecorder,
    pub(super) pulls: ImagePullManager,
    pub(super) volumes: LocalVolumeTracker,
    /// The usage record of each image on the node, by image ID.
    pub(super) records: BTreeMap<String, ImageRecord>,
}

/// Requests to remove all unused images. Each carries a channel that signals completion.
pub(super) type ImageReclaimReceiver = mpsc::Receiver<oneshot::Sender<()>>;

/// A handle that asks the image garbage collector to remove all unused images.
#[derive(Clone)]
pub(super) struct ImageReclaimer(mpsc::Sender<oneshot::Sender<()>>);

impl ImageReclaimer {
    /// Returns the handle and the receiver to pass to the image garbage collector.
    pub(super) fn new() -> (Self, ImageReclaimReceiver) {
        let (sender, requests) = mpsc::channel(1);
        (Self(sender), requests)
    }

    /// Returns a handle that is not connected to a garbage collector.
    #[cfg(test)]
    pub(super) fn disconnected() -> Self {
        let (reclaimer, _requests) = Self::new();
        reclaimer
    }

    /// Removes as many unused images as possible, and waits until that is done.
    pub(super) async fn delete_unused_images(&self) {
        let (done, completed) = oneshot::channel();
        if self.0.send(done).await.is_ok() {
            // The garbage collector may have stopped, in which case nothing is removed.
            let _gone = completed.await;
        }
    }
}

impl ImageGcManager {
    /// Checks disk usage periodically and serves reclaim requests. Never returns.
    pub(super) async fn run(mut self, mut requests: ImageReclaimReceiver, tracer: &Tracer) {
        if self.config.files == PodFilesMode::Skip {
            requests.close();
            std::future::pending::<()>().await;
        }

        let started = self.clock.now();
        tracer.start(GC_SPAN).instrument(self.check_disk()).await;
        // Treat images that predate this process as old. Otherwise, for the first minutes after a restart,
        // pods would be evicted instead of images being removed.
        for record in self.records.values_mut() {
            record.first_detected = Timestamp::UNIX_EPOCH;
        }

        loop {
            let next_check = Instant::now() + self.config.image_gc_check;
            self.serve_requests_until(next_check, &mut requests).await;

            if let Err(error) = self.remove_expired(started).await {
                tracing::warn!(%error, "failed to remove expired images, retrying at the next check");
            }
            tracer.start(GC_SPAN).instrument(self.check_disk()).await;
        }
    }

    async fn serve_requests_until(&mut self, deadline: Instant, requests: &mut ImageReclaimReceiver) {
        while let Ok(Some(done)) = tokio::time::timeout_at(deadline, requests.recv()).await {
            if self.is_enabled()
                && let Err(error) = self.remove_unused(AS_MUCH_AS_POSSIBLE).await
            {
                tracing::warn!(%error, "failed to remove unused images, so pods may be evicted instead");
            }
            // The eviction manager may have stopped waiting.
            let _gone = done.send(());
        }

        // The loop above also ends early if the channel is closed.
        tokio::time::sleep_until(deadline).await;
    }

    /// Returns whether images may be removed to free space. If not, they are kept even under disk pressure.
    fn is_enabled(&self) -> bool {
        self.config.image_gc_high_percent < DISABLED_PERCENT
    }

    async fn check_disk(&mut self) {
        let image_fs = image_fs_availability(&*self.runtime.images(), &self.config.root_dir).await;
        if let Err(error) = self.garbage_collect(image_fs.bytes).await {
            tracing::warn!(%error, "image garbage collection failed, retrying at the next check");
            self.emit_warning("ImageGCFailed", error.to_string());
        }
    }

    /// Removes unused images if disk usage has reached the high threshold, unless local volumes are the cause.
    async fn garbage_collect(&mut self, disk: Availability) -> Result<()> {
        if let Err(error) = self.make_room_for_pulls().await {
            tracing::warn!(%error, "failed to remove unused images after a pull ran out of space");
        }

        // Even if nothing has to go, the records must show when each image was last in use.
        let Some(excess) = self.excess_bytes(disk).await else {
            self.pulls.prune(&*self.runtime.images()).await;
            self.detect_images().await?;
            return Ok(());
        };

        let freed = self.remove_unused(excess).await?;
        if freed < excess {
            let message = format!(
                "Failed to garbage collect required amount of images. Attempted to free {excess} bytes, but only found {freed} bytes eligible to free."
            );
            self.emit_warning("FreeDiskSpaceFailed", message);
        }
        Ok(())
    }

    /// Returns the bytes that removing images has to free, if any.
    async fn excess_bytes(&self, disk: Availability) -> Option<u64> {
        let excess =
            bytes_to_free(disk, self.config.image_gc_high_percent, self.config.image_gc_low_percent)?;

        let timeout = self.config.status_check.saturating_mul(VOLUME_VERDICT_CHECKS);
        if self.volumes.spares_images(timeout).await {
            tracing::debug!("keeping unused images, because local volumes fill the disk");
            return None;
        }
        Some(excess)
    }

    /// Removes unused images if a pull has not fitted, which can happen far below the high threshold. That image may
    /// never fit, so this runs only once per check, and keeps the images that cannot be pulled again.
    async fn make_room_for_pulls(&mut self) -> Result<()> {
        let lacks_space = self.pulls.take_lacks_space().await;
        let is_spared = self.volumes.shortage().is_some_and(|shortage| shortage.spares_images);
        if lacks_space && !is_spared && self.is_enabled() {
            let can_be_pulled_again = |image: &ImageStatus| !image.repo_digests.is_empty();
            self.remove_unused_if(AS_MUCH_AS_POSSIBLE, can_be_pulled_again).await?;
        }
        Ok(())
    }

    /// Removes the images that have been unused for the maximum age. Their use before `started` is unknown, so that
    /// time does not count.
    async fn remove_expired(&mut self, started: Timestamp) -> Result<()> {
        let Some(max_age) = self.config.image_gc_max_age else { return Ok(()) };
        let max_age = SignedDuration::try_from(max_age).unwrap_or(SignedDuration::MAX);
        let (images, now) = self.detect_images().await?;
        let service = self.runtime.images();

        // One image that cannot be removed must not protect the others, so its error is returned at the end.
        let mut first_error = None;
        for image in removable_images(&images, &self.records, now, max_age) {
            let last_used = self.records.get(&image.id).and_then(|record| record.last_used);
            if now.duration_since(last_used.unwrap_or(started)) <= max_age {
                continue;
            }

            tracing::info!(id = image.id, names = ?image.repo_tags, "removing an expired image");
            if let Err(error) = service.remove(&image.id).await {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Lists the images and updates their usage records. Also returns the timestamp recorded for images in use.
    async fn detect_images(&mut self) -> Result<(Vec<ImageStatus>, Timestamp)> {
        let service = self.runtime.images();
        let now = self.clock.now();
        let images = service.list().await?;
        let containers = self.runtime.containers(&ContainerFilter::default()).await?;

        self.records.retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in &images {
            let new = ImageRecord { first_detected: now, last_used: None };
            let record = self.records.entry(image.id.clone()).or_insert(new);
            if is_used(image, &containers) {
                record.last_used = Some(now);
            }
        }
        Ok((images, now))
    }

    /// Removes unused images until `excess` bytes are freed, and returns the bytes freed.
    async fn remove_unused(&mut self, excess: u64) -> Result<u64> {
        self.remove_unused_if(excess, |_| true).await
    }

    async fn remove_unused_if(&mut self, excess: u64, is_eligible: fn(&ImageStatus) -> bool) -> Result<u64> {
        let (mut images, now) = self.detect_images().await?;
        images.retain(is_eligible);
        let service = self.runtime.images();
        let min_age = SignedDuration::try_from(self.config.image_gc_min_age).unwrap_or(SignedDuration::MAX);

        // Remember the first error, and keep removing the remaining images.
        let mut first_error = service.prune().await.err();
        let mut freed = 0;
        for image in removable_images(&images, &self.records, now, min_age) {
            if freed >= excess {
                break;
            }
            tracing::info!(id = image.id, names = ?image.repo_tags, "removing an unused image");
            match service.remove(&image.id).await {
                Ok(()) => freed += image.size,
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        self.pulls.prune(&*service).await;

        // An error matters only if the other images were not enough.
        match first_error {
            Some(error) if freed < excess => Err(error),
            _ => Ok(freed),
        }
    }

    fn emit_warning(&self, reason: &'static str, message: String) {
        self.events.node(&self.config.node_name, Level::Warning, reason, message);
    }
}
