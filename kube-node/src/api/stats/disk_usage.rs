//! The disk usage of pods' logs and volumes, measured periodically and cached.

use std::{collections::HashMap, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use kube_node_host::usage::{DirUsage, measure_dir};
use tokio::task::JoinHandle;

use crate::{
    Error, Result,
    config::Config,
    host::{
        availability::{Availability, FsAvailability, disk_availability},
        blocking::blocking,
    },
    pod::{config::log_dir, uid::PodUid},
    seam::{PodRef, VolumeStats},
    storage::volumes::{PodDirs, StoragePlugins, csi_volume_stats, measured_volume_paths},
};

/// How long a disk usage measurement stays valid, as upstream.
const CACHE_TTL: SignedDuration = SignedDuration::from_mins(1);
/// How long to wait for a disk usage measurement, so that a hung disk does not block the other stats.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);

/// The disk usage of a pod's logs and volumes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct PodDiskUsage {
    pub(super) at: Timestamp,
    /// Log usage by container name.
    pub(super) logs: HashMap<String, DirUsage>,
    pub(super) volumes: Vec<VolumeDiskUsage>,
}

/// A volume's usage, and the capacity of its filesystem in bytes and inodes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct VolumeDiskUsage {
    pub(super) name: String,
    pub(super) content: DirUsage,
    pub(super) filesystem: FsAvailability,
}

/// Disk usage by pod UID.
type DiskUsageByPod = Vec<(PodUid, Arc<PodDiskUsage>)>;

/// Caches the latest disk usage of each pod, and tracks the measurement in progress.
#[derive(Default)]
pub(super) struct DiskUsageCache {
    pub(super) plugins: StoragePlugins,
    cached: HashMap<PodUid, Arc<PodDiskUsage>>,
    /// The measurement in progress. It is kept until it finishes, however long that takes, so that only one
    /// runs at a time.
    in_progress: Option<JoinHandle<Result<DiskUsageByPod>>>,
}

impl DiskUsageCache {
    /// Returns the disk usage of `pods`, and drops the cache entries of all other pods.
    pub(super) async fn usage(
        &mut self,
        config: &Arc<Config>,
        pods: Vec<PodRef>,
        now: Timestamp,
    ) -> HashMap<PodUid, Arc<PodDiskUsage>> {
        if self.in_progress.as_ref().is_some_and(JoinHandle::is_finished) {
            self.wait_for_measurement().await;
        }
        self.cached.retain(|uid, _| pods.iter().any(|pod| pod.uid == uid.as_str()));
        if self.in_progress.is_none() {
            self.start_measurement(config, pods, now);
            self.wait_for_measurement().await;
        }
        self.cached.clone()
    }

    /// Starts a measurement for the pods whose cache entry is stale or missing, if there are any.
    fn start_measurement(&mut self, config: &Arc<Config>, pods: Vec<PodRef>, now: Timestamp) {
        let mut stale = pods;
        stale.retain(|pod| {
            self.cached.get(pod.uid.as_str()).is_none_or(|last| now.duration_since(last.at) >= CACHE_TTL)
        });
        if stale.is_empty() {
            return;
        }

        for pod in &stale {
            // Refresh the cache entry's timestamp before measuring, so that a failed measurement is not
            // retried immediately.
            let uid = PodUid::from(pod.uid.as_str());
            let last = self.cached.get(&uid).map(|last| PodDiskUsage::clone(last)).unwrap_or_default();
            self.cached.insert(uid, Arc::new(PodDiskUsage { at: now, ..last }));
        }
        self.in_progress =
            Some(tokio::spawn(measure_pods(Arc::clone(config), self.plugins.clone(), stale, now)));
    }

    /// Stores the result of the measurement in progress, if it finishes within the timeout.
    async fn wait_for_measurement(&mut self) {
        let Some(task) = &mut self.in_progress else { return };
        let Ok(done) = tokio::time::timeout(MEASURE_TIMEOUT, task).await else {
            tracing::warn!("volume usage collection is slow, reporting it later");
            return;
        };
        self.in_progress = None;
        match done.unwrap_or_else(|error| Err(Error::Failed(error.to_string()))) {
            Ok(counted) => self.cached.extend(counted),
            Err(error) => {
                tracing::warn!(%error, "failed to get volume usage; reporting the last known values")
            }
        }
    }
}

async fn measure_pods(
    config: Arc<Config>,
    plugins: StoragePlugins,
    pods: Vec<PodRef>,
    at: Timestamp,
) -> Result<DiskUsageByPod> {
    let dirs: Vec<_> = pods.iter().map(|pod| PodDirs::new(&config.root_dir, &pod.uid)).collect();
    let driver_stats =
        futures::future::join_all(dirs.iter().map(|dirs| csi_volume_stats(&plugins, dirs))).await;
    blocking(move || {
        Ok(pods
            .into_iter()
            .zip(driver_stats)
            .map(|(pod, driver_stats)| measure_pod(&config, pod, driver_stats, at))
            .collect())
    })
    .await
}

fn from_driver_stats(name: String, stats: &VolumeStats) -> VolumeDiskUsage {
    let bytes = Availability {
        capacity: stats.capacity_bytes,
        available: stats.capacity_bytes.saturating_sub(stats.used_bytes),
    };
    let inodes =
        Availability { capacity: stats.inodes, available: stats.inodes.saturating_sub(stats.inodes_used) };
    let content = DirUsage { bytes: stats.used_bytes, files: stats.inodes_used };
    VolumeDiskUsage { name, content, filesystem: FsAvailability { bytes, inodes } }
}

/// Measures a pod's logs and volumes. A directory that cannot be read is left out, since the pod may be starting
/// or being removed meanwhile.
fn measure_pod(
    config: &Config,
    pod: PodRef,
    driver_stats: Vec<(String, VolumeStats)>,
    at: Timestamp,
) -> (PodUid, Arc<PodDiskUsage>) {
    let mut usage = PodDiskUsage { at, ..PodDiskUsage::default() };

    if let Ok(entries) = std::fs::read_dir(log_dir(&config.log_dir, &pod)) {
        for entry in entries.flatten() {
            if let Ok(container) = entry.file_name().into_string()
                && let Ok(content) = measure_dir(&entry.path())
            {
                usage.logs.insert(container, content);
            }
        }
    }

    for (name, path) in measured_volume_paths(&PodDirs::new(&config.root_dir, &pod.uid)) {
        if let Ok(content) = measure_dir(&path) {
            usage.volumes.push(VolumeDiskUsage { name, content, filesystem: disk_availability(&path) });
        }
    }
    for (name, stats) in driver_stats {
        usage.volumes.push(from_driver_stats(name, &stats));
    }

    (PodUid::from(pod.uid), Arc::new(usage))
}

/// Returns the capacity and free space of the filesystem that holds the kubelet's root directory.
pub(super) async fn root_dir_fs(config: &Arc<Config>) -> Result<FsAvailability> {
    let config = Arc::clone(config);
    blocking(move || Ok(disk_availability(&config.root_dir))).await
}

#[cfg(test)]
mod tests {
    use test_support::Deadline;

    use super::*;

    #[tokio::test]
    async fn slow_disk_usage_scan_runs_once_and_is_reported_later() {
        let config = Arc::new(Config::default());
        let now = Timestamp::UNIX_EPOCH;
        let pods = || vec![PodRef { uid: "a".into(), ..PodRef::default() }];
        let (done, slow) = tokio::sync::oneshot::channel::<DiskUsageByPod>();
        let task = tokio::spawn(async { slow.await.map_err(|error| Error::Failed(error.to_string())) });
        let mut disks = DiskUsageCache { in_progress: Some(task), ..DiskUsageCache::default() };
        assert!(disks.usage(&config, pods(), now).await.is_empty());
        let found = Arc::new(PodDiskUsage {
            at: now,
            volumes: vec![VolumeDiskUsage::default()],
            ..PodDiskUsage::default()
        });
        done.send(vec![("a".into(), Arc::clone(&found))]).unwrap();
        let deadline = Deadline::start();
        while !disks.in_progress.as_ref().unwrap().is_finished() {
            deadline.yield_now().await;
        }
        assert_eq!(disks.usage(&config, pods(), now).await["a"], found);
        assert!(disks.in_progress.is_none());
    }
}
