//! Measures everything that pods have written to the node's disks.
//!
//! The Summary API would not do: it omits pods without a running container, as a program that exits on a full
//! disk leaves them, and it waits for volumes on other disks, which may hang.
//!
//! Whatever cannot be measured counts as empty, so that one failure does not keep the pressure from being
//! relieved.

use std::{cmp::Reverse, collections::BTreeMap, os::unix::fs::MetadataExt, path::Path, sync::Arc};

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::Api;
use kube_node_host::usage::{DirUsage, measure_deleted_files, measure_dir};
use tokio::time::timeout;

use super::{STEP_TIMEOUT, stats_provider::HostStatsProvider};
use crate::{
    Config,
    api::stats::summary::{ContainerSummary, FsStats, PodSummary},
    host::blocking::blocking,
    pod::{
        config::log_dir,
        spec::pod_ref,
        uid::{container_filter, uid_of},
    },
    seam::{ContainerFilter, ContainerId, StatsScope},
    storage::volumes::{LocalVolumeTracker, PodDirs, TrackedVolume, capacity_bytes, ephemeral_volume_paths},
};

/// The number of largest volumes whose claims are read again for each measurement.
const MAX_REFRESHED_CLAIMS: usize = 32;
/// The unit of `st_blocks`, whatever the filesystem's block size.
const STAT_BLOCK_BYTES: u64 = 512;

/// The usage of the node's disks.
#[derive(Debug, Clone, Default)]
pub(in crate::agent) struct DiskUsage {
    /// The ephemeral storage of every pod, also of those that have finished.
    pub(super) pods: Vec<PodSummary>,
    pub(super) volumes: Vec<MeasuredVolume>,
    pub(super) images: DirUsage,
}

/// A local volume with its usage.
#[derive(Debug, Clone)]
pub(super) struct MeasuredVolume {
    pub(super) volume: TrackedVolume,
    pub(super) used: DirUsage,
}

impl HostStatsProvider {
    /// Measures one directory at a time, so that memory and threads do not grow with the number of pods.
    pub(super) async fn measure_disks(&self) -> DiskUsage {
        let mut pods = Vec::new();
        for pod in self.table.matching(|_| true) {
            pods.push(self.measure_pod(pod.get()).await);
        }

        let tracker = self.volumes.clone();
        let mut volumes = blocking(move || Ok(measure_volumes(&tracker))).await.unwrap_or_default();
        if timeout(STEP_TIMEOUT, self.refresh_claims(&mut volumes)).await.is_err() {
            tracing::warn!("timed out reading the capacity of local volumes, using the last known");
        }

        let images = or_empty(self.runtime.images().usage().await, "images").images;
        DiskUsage { pods, volumes, images: DirUsage { bytes: images.used_bytes, files: images.inodes_used } }
    }

    /// Updates the claimed sizes, since expanding a directory's claim does not involve the kubelet.
    async fn refresh_claims(&self, volumes: &mut [MeasuredVolume]) {
        let api = Api::<PersistentVolume>::all(self.client.clone());
        volumes.sort_by_key(|measured| Reverse(measured.used.bytes));
        for MeasuredVolume { volume, .. } in volumes.iter_mut().take(MAX_REFRESHED_CLAIMS) {
            // The kubelet may not read a PV that none of its pods uses.
            let Ok(PersistentVolume { spec: Some(spec), .. }) = api.get(&volume.name).await else { continue };

            let claimed_bytes = capacity_bytes(&spec);
            if claimed_bytes != volume.claimed_bytes {
                volume.claimed_bytes = claimed_bytes;
                self.volumes.track(volume.clone()).await;
            }
        }
    }

    async fn measure_pod(&self, pod: Arc<Pod>) -> PodSummary {
        let owner = pod_ref(&pod);
        let layers = self.measure_layers(&owner.uid).await;
        let deleted_files = self.measure_deleted_files(&pod).await;
        let config = Arc::clone(&self.config);
        let pod_dir = blocking(move || Ok(measure_pod_dir(&config, &pod))).await.unwrap_or_default();

        let mut total = deleted_files + pod_dir;
        let mut containers = Vec::new();
        for (name, layer) in layers {
            let dir = log_dir(&self.config.log_dir, &owner).join(&name);
            let logs = blocking(move || Ok(usage_of(&dir))).await.unwrap_or_default();
            total = total + layer + logs;
            containers.push(ContainerSummary {
                name,
                rootfs: Some(fs_stats(layer)),
                logs: Some(fs_stats(logs)),
                ..Default::default()
            });
        }

        PodSummary {
            pod_ref: owner,
            containers,
            ephemeral_storage: Some(fs_stats(total)),
            ..Default::default()
        }
    }

    /// Measures a pod's writable layers by container name. Each name may have several instances.
    async fn measure_layers(&self, uid: &str) -> BTreeMap<String, DirUsage> {
        let containers = or_empty(self.runtime.containers(&container_filter(uid)).await, "containers");
        let mut layers = BTreeMap::<String, DirUsage>::new();
        for container in containers {
            let layer = self.measure_layer(&container.id).await;
            let sum = layers.entry(container.name).or_default();
            *sum = *sum + layer;
        }
        layers
    }

    async fn measure_layer(&self, id: &ContainerId) -> DirUsage {
        let stats = self.runtime.stats(&ContainerFilter::by_id(id.clone()), StatsScope::WritableLayer).await;
        let layer = or_empty(stats, "writable layer").pop().unwrap_or_default().writable_layer;
        DirUsage { bytes: layer.used_bytes, files: layer.inodes_used }
    }

    /// Deleted files count as ephemeral storage wherever they were, because evicting the pod frees them.
    async fn measure_deleted_files(&self, pod: &Pod) -> DirUsage {
        let cgroups = Arc::clone(&self.cgroups);
        let cgroup = self.pod_cgroup(pod);
        let root_dir = self.config.root_dir.clone();
        let measurement = blocking(move || Ok(measure_deleted_files(&cgroups.processes(&cgroup), &root_dir)));
        match timeout(STEP_TIMEOUT, measurement).await {
            Ok(result) => or_empty(result, "deleted files"),
            Err(_elapsed) => {
                tracing::debug!(pod = %pod_ref(pod), "timed out measuring deleted files, counting them as empty");
                DirUsage::default()
            }
        }
    }
}

/// Returns a measurement, or logs its failure and returns an empty one.
fn or_empty<T: Default>(measurement: crate::Result<T>, subject: &str) -> T {
    measurement.unwrap_or_else(|error| {
        tracing::debug!(%error, subject, "failed to measure disk usage, counting it as empty");
        T::default()
    })
}

fn measure_volumes(tracker: &LocalVolumeTracker) -> Vec<MeasuredVolume> {
    tracker
        .existing()
        .into_iter()
        .map(|volume| MeasuredVolume { used: usage_of(&volume.path), volume })
        .collect()
}

/// Measures a pod's ephemeral volumes, and the kubelet's files that its containers can write to.
fn measure_pod_dir(config: &Config, pod: &Pod) -> DirUsage {
    let dirs = PodDirs::new(&config.root_dir, uid_of(pod));
    let hosts_bytes = dirs.hosts().metadata().map_or(0, |file| file.blocks() * STAT_BLOCK_BYTES);
    let mut total = usage_of(&dirs.containers()) + DirUsage { bytes: hosts_bytes, files: 0 };
    for path in ephemeral_volume_paths(pod, &dirs) {
        total = total + usage_of(&path);
    }
    total
}

fn usage_of(dir: &Path) -> DirUsage {
    measure_dir(dir).unwrap_or_default()
}

fn fs_stats(usage: DirUsage) -> FsStats {
    FsStats { used_bytes: usage.bytes, inodes_used: Some(usage.files), ..FsStats::default() }
}
