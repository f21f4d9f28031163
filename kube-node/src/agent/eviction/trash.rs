//! Erases deleted local volumes when their time is up or their disk runs short, and records an Event for each.

use std::{path::Path, sync::Arc};

use kube_node_host::usage::DirUsage;
use kube_shared_base::next_poll;
use tokio::sync::Mutex;

use super::RECLAIM_SETTLE_DELAY;
use crate::{
    Clock, Config, Result,
    config::eviction::MetEvictionThreshold,
    host::{
        availability::{FsAvailability, Signal, SignalObservations, disk_availability},
        blocking::blocking,
    },
    state::events::{KubeletEventRecorder, Level},
    storage::volumes::{EraseCause, ErasedVolume, Trash},
};

/// One part in this many of a disk is kept free of deleted volumes, also if the eviction thresholds are off.
const MIN_FREE_PARTS: u64 = 1000;

pub(in crate::agent) struct TrashCollector {
    trash: Trash,
    config: Arc<Config>,
    clock: Clock,
    events: KubeletEventRecorder,
    /// Held during a collection, so that two do not erase for the same shortage.
    running: Mutex<()>,
}

impl TrashCollector {
    pub(in crate::agent) fn new(
        trash: Trash,
        config: Arc<Config>,
        clock: Clock,
        events: KubeletEventRecorder,
    ) -> Self {
        Self { trash, config, clock, events, running: Mutex::default() }
    }

    /// Collects periodically. The eviction loop would not do: it knows only the node's own disks.
    pub(super) async fn run(&self) {
        loop {
            self.collect().await;
            tokio::time::sleep_until(next_poll(self.config.status_check)).await;
        }
    }

    /// Erases what is due, and returns whether a short disk got any space.
    pub(super) async fn collect(&self) -> bool {
        let _running = self.running.lock().await;
        let trash = self.trash.clone();
        let config = Arc::clone(&self.config);
        let now = self.clock.now();

        let collected = blocking(move || {
            trash.erase_expired(now)?;
            let has_freed = relieve_disks(&trash, &config)?;
            Ok((has_freed, trash.take_erased()?))
        });
        let (has_freed, erased) = collected.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to look for deleted volumes to erase");
            (false, Vec::new())
        });

        for volume in erased {
            self.report(&volume);
        }
        if has_freed {
            tokio::time::sleep(RECLAIM_SETTLE_DELAY).await;
        }
        has_freed
    }

    fn report(&self, volume: &ErasedVolume) {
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

/// Returns the hard and soft thresholds that the signals meet, whatever their grace periods.
pub(super) fn thresholds_met(config: &Config, signals: &SignalObservations) -> Vec<MetEvictionThreshold> {
    let mut met = config.eviction_hard.thresholds_met(signals);
    for (threshold, _grace_period) in config.eviction_soft.thresholds_met(signals) {
        met.push(threshold);
    }
    met
}

fn relieve_disks(trash: &Trash, config: &Config) -> Result<bool> {
    let mut has_freed = false;
    for dir in trash.volume_dirs() {
        has_freed |= relieve_disk(trash, config, dir)?;
    }
    Ok(has_freed)
}

fn relieve_disk(trash: &Trash, config: &Config, dir: &Path) -> Result<bool> {
    let shortage = shortage_of(disk_availability(dir), config);
    if shortage == DirUsage::default() {
        return Ok(false);
    }
    trash.relieve(dir, shortage)
}

/// Returns what a disk lacks to be above the thresholds of both nodefs and imagefs, since it may be either.
fn shortage_of(disk: FsAvailability, config: &Config) -> DirUsage {
    let signals = SignalObservations {
        node_fs_bytes: disk.bytes,
        node_fs_inodes: disk.inodes,
        image_fs_bytes: disk.bytes,
        image_fs_inodes: disk.inodes,
        ..SignalObservations::default()
    };

    let mut shortage = DirUsage {
        bytes: (disk.bytes.capacity / MIN_FREE_PARTS).saturating_sub(disk.bytes.available),
        files: (disk.inodes.capacity / MIN_FREE_PARTS).saturating_sub(disk.inodes.available),
    };
    for met in thresholds_met(config, &signals) {
        let missing = met.minimum.saturating_sub(met.available);
        match met.signal {
            Signal::NodeFsBytes | Signal::ImageFsBytes => shortage.bytes = shortage.bytes.max(missing),
            Signal::NodeFsInodes | Signal::ImageFsInodes => shortage.files = shortage.files.max(missing),
            Signal::Memory | Signal::Pids => {}
        }
    }
    shortage
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EvictionSoft, host::availability::Availability};

    #[test]
    fn trash_shortage_follows_the_highest_threshold() {
        let shortage = |hard: &str, soft: &str, bytes, inodes| {
            let config = Config {
                eviction_hard: hard.parse().unwrap(),
                eviction_soft: EvictionSoft::new(soft, "nodefs.available=1m").unwrap(),
                ..Config::default()
            };
            let disk = FsAvailability {
                bytes: Availability { available: bytes, capacity: 100_000 },
                inodes: Availability { available: inodes, capacity: 10_000 },
            };
            let DirUsage { bytes, files } = shortage_of(disk, &config);
            (bytes, files)
        };

        let hard = "nodefs.available<1000,imagefs.available<1500,nodefs.inodesFree<50";
        assert_eq!(shortage(hard, "", 1500, 50), (0, 0));
        assert_eq!(shortage(hard, "", 900, 20), (600, 30));
        assert_eq!(shortage(hard, "nodefs.available<3000", 2000, 50), (1000, 0));
        assert_eq!(shortage("memory.available<1", "", 40, 0), (60, 10));
    }
}
