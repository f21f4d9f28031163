//! Image garbage collection: removes unused images when the disk gets full.

mod choice;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use jiff::{SignedDuration, Timestamp};
use tokio::sync::{mpsc, oneshot};

use self::choice::{Seen, excess, is_used, victims};
use crate::{
    Clock, Result,
    config::{Config, Files},
    events::{Level, Recorder},
    image::Pulls,
    node::{Left, image_fs_left},
    seam::{ContainerFilter, ImageStatus, Runtime},
};

/// The collector of a node.
pub(super) struct Collector {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) clock: Clock,
    pub(super) config: Arc<Config>,
    pub(super) events: Recorder,
    pub(super) pulls: Pulls,
    /// What is known about the images on the node, by id.
    pub(super) seen: BTreeMap<String, Seen>,
}

/// Those who wait until unused images are gone.
pub(super) type Requests = mpsc::Receiver<oneshot::Sender<()>>;

/// Asks a collector to remove all images that nobody uses.
#[derive(Clone)]
pub(super) struct Reclaim(mpsc::Sender<oneshot::Sender<()>>);

impl Reclaim {
    /// With what the collector has to be given.
    pub(super) fn new() -> (Self, Requests) {
        let (sender, requests) = mpsc::channel(1);
        (Self(sender), requests)
    }

    /// For a node without a collector.
    #[cfg(test)]
    pub(super) fn none() -> Self {
        Self::new().0
    }

    /// Returns when that is done, as far as it can be.
    pub(super) async fn all_unused(&self) {
        let (done, waits) = oneshot::channel();
        if self.0.send(done).await.is_ok() {
            // A collector that is gone removes nothing.
            let _gone = waits.await;
        }
    }
}

impl Collector {
    /// Looks at the disk now and again, and does what it is asked for. Does not return.
    pub(super) async fn run(mut self, mut requests: Requests) {
        if self.config.files == Files::Skip {
            requests.close();
            std::future::pending::<()>().await;
        }
        self.check_disk().await;
        // Images from before this kubelet are old. Otherwise pods would be evicted in their place for the first minutes after a restart.
        self.seen.values_mut().for_each(|seen| seen.first = Timestamp::UNIX_EPOCH);
        loop {
            let next = tokio::time::Instant::now() + self.config.image_gc_check;
            while let Ok(Some(done)) = tokio::time::timeout_at(next, requests.recv()).await {
                // Who never wants images removed has a reason.
                if self.config.image_gc_high_percent < 100
                    && let Err(error) = self.remove_unused(u64::MAX).await
                {
                    tracing::warn!(%error, "failed to remove unused images");
                }
                let _gone = done.send(());
            }
            tokio::time::sleep_until(next).await;
            self.check_disk().await;
        }
    }

    async fn check_disk(&mut self) {
        let [disk, _] = image_fs_left(&*self.runtime.images(), &self.config.root_dir).await;
        if let Err(error) = self.round(disk).await {
            tracing::warn!(%error, "image garbage collection failed");
            self.say("ImageGCFailed", error.to_string());
        }
    }

    /// Removes as many images as the state of the disk asks for.
    async fn round(&mut self, disk: Left) -> Result<()> {
        let (high, low) = (self.config.image_gc_high_percent, self.config.image_gc_low_percent);
        let Some(excess) = excess(disk, high, low) else {
            self.pulls.prune(&*self.runtime.images()).await;
            return self.look().await.map(drop);
        };
        let freed = self.remove_unused(excess).await?;
        if freed < excess {
            let text = format!(
                "Failed to garbage collect required amount of images. Attempted to free {excess} bytes, but only found {freed} bytes eligible to free."
            );
            self.say("FreeDiskSpaceFailed", text);
        }
        Ok(())
    }

    /// The images, and when those are noted as used that are.
    async fn look(&mut self) -> Result<(Vec<ImageStatus>, Timestamp)> {
        let (service, now) = (self.runtime.images(), self.clock.now());
        let images = service.list().await?;
        let containers = self.runtime.containers(&ContainerFilter::default()).await?;
        self.seen.retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in &images {
            let seen = self.seen.entry(image.id.clone()).or_insert(Seen { first: now, used: None });
            if is_used(image, &containers) {
                seen.used = Some(now);
            }
        }
        Ok((images, now))
    }

    /// Removes unused images until so many bytes are free, and returns how many are.
    async fn remove_unused(&mut self, excess: u64) -> Result<u64> {
        let ((images, now), service) = (self.look().await?, self.runtime.images());
        let age = SignedDuration::try_from(self.config.image_gc_min_age).unwrap_or(SignedDuration::MAX);
        let (mut freed, mut failure) = (0, service.prune().await.err());
        for image in victims(&images, &self.seen, now, age) {
            if freed >= excess {
                break;
            }
            tracing::info!(id = image.id, names = ?image.repo_tags, "removing an unused image");
            match service.remove(&image.id).await {
                Ok(()) => freed += image.size,
                // The others may go all the same.
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        self.pulls.prune(&*service).await;
        failure.filter(|_| freed < excess).map_or(Ok(freed), Err)
    }

    fn say(&self, reason: &'static str, text: String) {
        self.events.node(&self.config.node_name, Level::Warning, reason, text);
    }
}
