//! Erases deleted local volumes when their time is up or their disk runs short, and records an Event for each.

use kube_node_host::usage::DirUsage;
use kube_shared_base::next_poll;
use tokio::time::{sleep, sleep_until, timeout};

use super::{EvictionManager, RECLAIM_SETTLE_DELAY, STEP_TIMEOUT, thresholds::SignalGroup};
use crate::{
    Config, Result,
    host::{
        availability::{Availability, Signal, SignalObservations, disk_availability},
        blocking::blocking,
    },
    state::events::Level,
    storage::volumes::{EraseCause, ErasedVolume, Trash},
};

/// One part in this many of any disk is kept free of deleted volumes, also if no eviction threshold applies to it.
const MIN_FREE_PARTS: u64 = 100;

/// The amount by which a disk misses an eviction threshold.
#[derive(Debug, PartialEq, Eq)]
struct DiskShortage {
    disk: Availability,
    missing: DirUsage,
}

impl EvictionManager {
    /// Erases the volumes that have expired, or nearly fill their disk. Never returns.
    pub(super) async fn collect_trash(&self, trash: &Trash) {
        let trashes = trash.split();
        futures::future::join_all(trashes.iter().map(|trash| self.collect_dir(trash))).await;
    }

    async fn collect_dir(&self, trash: &Trash) {
        loop {
            let now = self.clock.now();
            self.erase(trash.clone(), move |trash| {
                trash.erase_expired(now)?;
                keep_minimum_free(trash)
            })
            .await;
            sleep_until(next_poll(self.config.status_check)).await;
        }
    }

    /// Reads the disk signals, after erasing as many deleted volumes as the thresholds need. Those must cause neither
    /// an eviction nor `DiskPressure`, which would keep new pods away for minutes.
    pub(super) async fn read_signals_after_erasing(&self, trash: &Trash) -> SignalObservations {
        let mut has_tried_images = false;
        loop {
            let signals = self.stats.read_signals(SignalGroup::Disk).await;
            let Some((shortage, on_disk)) = self.find_relief(trash, &signals).await else { return signals };

            // An image can be pulled again, so the unused ones go first.
            if !has_tried_images && self.images_may_suffice(&shortage, &signals).await {
                has_tried_images = true;
                self.images.delete_unused_images().await;
            } else if !self.erase(on_disk, move |trash| trash.erase_oldest(shortage.missing).map(drop)).await
            {
                return self.stats.read_signals(SignalGroup::Disk).await;
            }
            sleep(RECLAIM_SETTLE_DELAY).await;
        }
    }

    /// Returns a shortage on a disk that has deleted volumes, and the trash on that disk.
    async fn find_relief(
        &self,
        trash: &Trash,
        signals: &SignalObservations,
    ) -> Option<(DiskShortage, Trash)> {
        for shortage in shortages(&self.config, signals) {
            let mut relevant = Vec::new();
            for part in trash.split() {
                let disk = shortage.disk;
                let looked_at = part.clone();
                let has_volumes = blocking(move || Ok(!looked_at.on_disk(disk).is_empty()?));

                // Another disk may hang or be broken, which must not keep this one from being relieved.
                if let Ok(Ok(true)) = timeout(STEP_TIMEOUT, has_volumes).await {
                    relevant.push(part);
                }
            }

            if let Some(on_disk) = relevant.into_iter().reduce(Trash::join) {
                return Some((shortage, on_disk));
            }
        }
        None
    }

    async fn images_may_suffice(&self, shortage: &DiskShortage, signals: &SignalObservations) -> bool {
        if !shortage.disk.is_same_filesystem(signals.image_fs_bytes) {
            return false;
        }
        let Ok(Ok(usage)) = timeout(STEP_TIMEOUT, self.runtime.images().usage()).await else { return false };
        usage.images.used_bytes >= shortage.missing.bytes
            && usage.images.inodes_used >= shortage.missing.files
    }

    /// Runs `work`, reports all that has been erased since the last call, and returns whether there was any.
    async fn erase(&self, trash: Trash, work: impl FnOnce(&Trash) -> Result<()> + Send + 'static) -> bool {
        let erased = blocking(move || {
            work(&trash)?;
            trash.take_erased()
        });
        let erased = erased.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to look for deleted volumes to erase");
            Vec::new()
        });

        for volume in &erased {
            self.report_erased(volume);
        }
        !erased.is_empty()
    }

    fn report_erased(&self, volume: &ErasedVolume) {
        let (level, why) = match volume.cause {
            EraseCause::Expired => (Level::Normal, "after three days"),
            EraseCause::Purged => (Level::Normal, "on request"),
            EraseCause::DiskShort => (Level::Warning, "early, because the disk is short of space"),
            EraseCause::TooMany => (Level::Warning, "early, because the node keeps too many"),
        };

        let message = format!("Erased the deleted volume {} {why}", volume.name);
        tracing::info!("{message}");
        self.events.node(&self.config.node_name, level, "DeletedVolumeErased", message);
    }
}

fn keep_minimum_free(trash: &Trash) -> Result<()> {
    for dir in trash.volume_dirs() {
        let disk = disk_availability(dir);
        let missing =
            |amount: Availability| (amount.capacity / MIN_FREE_PARTS).saturating_sub(amount.available);
        trash.erase_oldest(DirUsage { bytes: missing(disk.bytes), files: missing(disk.inodes) })?;
    }
    Ok(())
}

/// Returns a shortage for each hard or soft disk threshold that the signals meet, whatever its grace period.
fn shortages(config: &Config, signals: &SignalObservations) -> Vec<DiskShortage> {
    let soft = config.eviction_soft.thresholds_met(signals).into_iter().map(|(threshold, _grace)| threshold);

    let mut shortages = Vec::new();
    for met in config.eviction_hard.thresholds_met(signals).into_iter().chain(soft) {
        let amount = met.minimum.saturating_sub(met.available);
        let bytes = DirUsage { bytes: amount, files: 0 };
        let files = DirUsage { bytes: 0, files: amount };

        shortages.push(match met.signal {
            Signal::NodeFsBytes => DiskShortage { disk: signals.node_fs_bytes, missing: bytes },
            Signal::NodeFsInodes => DiskShortage { disk: signals.node_fs_bytes, missing: files },
            Signal::ImageFsBytes => DiskShortage { disk: signals.image_fs_bytes, missing: bytes },
            Signal::ImageFsInodes => DiskShortage { disk: signals.image_fs_bytes, missing: files },
            Signal::Memory | Signal::Pids => continue,
        });
    }
    shortages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EvictionSoft;

    #[test]
    fn trash_shortages_follow_hard_and_soft_thresholds() {
        let config = Config {
            eviction_hard: "imagefs.available<1500,nodefs.inodesFree<50".parse().unwrap(),
            eviction_soft: EvictionSoft::new("nodefs.available<3000", "nodefs.available=1m").unwrap(),
            ..Config::default()
        };
        let node = Availability { available: 2000, capacity: 100_000 };
        let images = Availability { available: 1500, capacity: 50_000 };
        let signals = SignalObservations {
            node_fs_bytes: node,
            node_fs_inodes: Availability { available: 20, capacity: 10_000 },
            image_fs_bytes: images,
            ..SignalObservations::default()
        };

        assert_eq!(
            shortages(&config, &signals),
            [
                DiskShortage { disk: node, missing: DirUsage { bytes: 0, files: 30 } },
                DiskShortage { disk: node, missing: DirUsage { bytes: 1000, files: 0 } },
            ]
        );
    }
}
