//! Tracks the `local` directories on the kubelet's disk, which outlast their pods and have no size limit.
//!
//! The eviction manager measures them, and publishes here whether they cause disk pressure. Mounting, admission,
//! image garbage collection and the Node's status follow that.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use k8s_openapi::api::core::v1::PersistentVolumeSpec;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{manager::io, reserve, vol_data::sha256_hex};
use crate::{
    Config, Error, PodFilesMode, Result,
    host::{
        availability::are_on_same_filesystem,
        blocking::blocking,
        files::{create_kubelet_dir, readable_entries},
    },
    pod::quantity,
};

/// The directory with one record for each volume. A kubelet may not read a PV that none of its pods uses.
const RECORDS_DIR: &str = "local-volumes";

/// A `local` directory that a pod on this node has mounted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TrackedVolume {
    /// The PV's name.
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) claim: String,
    pub(crate) claimed_bytes: u64,
    pub(crate) path: PathBuf,
}

/// Whether local volumes are the cause of disk pressure.
#[derive(Debug, Clone)]
enum VolumePressure {
    /// The kubelet has just started, and has not checked the disk yet.
    Unknown,
    Absent,
    Present(Arc<VolumeShortage>),
}

/// The consequences of disk pressure that local volumes cause.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeShortage {
    /// Names the volumes, for the Node's condition.
    pub(crate) message: String,
    /// The volumes that no pod may write to.
    pub(crate) stopped: Vec<StoppedVolume>,
    /// Whether the images are too small to matter, so that deleting them would be for nothing.
    pub(crate) spares_images: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct StoppedVolume {
    pub(crate) volume: TrackedVolume,
    /// The cause and the remedy, for the volume's pods.
    pub(crate) message: String,
}

/// The node's tracked volumes, by PV name. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct LocalVolumeTracker {
    root_dir: Arc<Path>,
    volumes: Arc<Mutex<BTreeMap<String, TrackedVolume>>>,
    pressure: watch::Sender<VolumePressure>,
    /// Whether the reserve has been filled since its last release.
    has_reserve: Arc<AtomicBool>,
}

impl LocalVolumeTracker {
    pub(crate) fn new(root_dir: &Path) -> Self {
        let pressure = watch::Sender::new(VolumePressure::Unknown);
        Self { root_dir: root_dir.into(), volumes: Arc::default(), pressure, has_reserve: Arc::default() }
    }

    /// Returns a tracker with the volumes that earlier kubelets have recorded.
    pub(crate) async fn open(config: &Config) -> Self {
        let tracker = Self::new(&config.root_dir);
        if config.files == PodFilesMode::Skip {
            return tracker;
        }

        let dir = config.root_dir.join(RECORDS_DIR);
        let recorded = blocking(move || Ok(read_records(&dir))).await.unwrap_or_default();
        *tracker.volumes.lock() = recorded;
        tracker
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.volumes.lock().is_empty()
    }

    /// Returns the volumes, and forgets those that were deleted. Does blocking I/O.
    pub(crate) fn existing(&self) -> Vec<TrackedVolume> {
        self.forget_deleted();
        self.tracked()
    }

    /// Returns a copy of the volumes, so that the lock is not held during I/O.
    fn tracked(&self) -> Vec<TrackedVolume> {
        self.volumes.lock().values().cloned().collect()
    }

    /// Removes the volumes whose directories are gone, and their records. Does blocking I/O.
    fn forget_deleted(&self) {
        for volume in self.tracked() {
            let is_deleted = volume.path.metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if is_deleted {
                self.volumes.lock().remove(&volume.name);
                // A record that stays is read and removed again after the next start.
                let _ = fs::remove_file(self.record_path(&volume));
            }
        }
    }

    /// Adds or updates a volume, unless it is on another disk. A full disk loses only the record.
    pub(crate) async fn track(&self, volume: TrackedVolume) {
        let tracker = self.clone();
        let name = volume.name.clone();
        if let Err(error) = blocking(move || tracker.record(&volume)).await {
            tracing::warn!(volume = name, %error, "failed to record a local volume, so a restart may forget it");
        }
    }

    fn record(&self, volume: &TrackedVolume) -> Result<()> {
        if !are_on_same_filesystem(&self.root_dir, &volume.path) {
            return Ok(());
        }

        let is_new = self.volumes.lock().insert(volume.name.clone(), volume.clone()).is_none();
        if is_new {
            // Pruning here bounds the records on a node that never has disk pressure.
            self.forget_deleted();
        }

        let path = self.record_path(volume);
        let text = serde_json::to_vec(volume).map_err(|error| Error::Invalid(error.to_string()))?;
        if fs::read(&path).is_ok_and(|recorded| recorded == text) {
            return Ok(());
        }
        create_kubelet_dir(&self.root_dir.join(RECORDS_DIR))
            .and_then(|()| kube_shared_base::file::replace(&path, 0o600, &text))
            .map_err(io("write", &path))
    }

    /// The name is hashed because a PV's name may be too long for a file.
    fn record_path(&self, volume: &TrackedVolume) -> PathBuf {
        self.root_dir.join(RECORDS_DIR).join(format!("{}.json", sha256_hex(&volume.name)))
    }

    /// Sets disk space aside, if the node has volumes and they do not fill the disk yet.
    pub(crate) async fn fill_reserve(&self) {
        if self.is_empty() || self.shortage().is_some() {
            return;
        }
        let was_filled = self.has_reserve.swap(true, Ordering::Relaxed);
        if was_filled {
            return;
        }

        let root_dir = Arc::clone(&self.root_dir);
        if let Err(error) =
            blocking(move || reserve::fill(&root_dir).map_err(io("reserve space in", &root_dir))).await
        {
            tracing::warn!(%error, "containers may be unable to restart if volumes fill the disk");
        }
    }

    pub(crate) async fn release_reserve(&self) {
        self.has_reserve.store(false, Ordering::Relaxed);
        let root_dir = Arc::clone(&self.root_dir);
        if let Err(error) =
            blocking(move || reserve::release(&root_dir).map_err(io("free space in", &root_dir))).await
        {
            tracing::warn!(%error, "failed to release the reserved disk space");
        }
    }

    /// Publishes the result of a check of the disk.
    pub(crate) fn set_shortage(&self, shortage: Option<VolumeShortage>) {
        let pressure = shortage.map_or(VolumePressure::Absent, |it| VolumePressure::Present(Arc::new(it)));
        self.pressure.send_replace(pressure);
    }

    pub(crate) fn shortage(&self) -> Option<Arc<VolumeShortage>> {
        match &*self.pressure.borrow() {
            VolumePressure::Present(shortage) => Some(Arc::clone(shortage)),
            VolumePressure::Unknown | VolumePressure::Absent => None,
        }
    }

    /// Whether volumes cause the disk pressure, or may turn out to, since the first check after a start still runs.
    pub(crate) fn may_cause_pressure(&self) -> bool {
        let has_volumes = !self.is_empty();
        match &*self.pressure.borrow() {
            VolumePressure::Present(_) => true,
            VolumePressure::Unknown => has_volumes,
            VolumePressure::Absent => false,
        }
    }

    /// Returns whether images should be kept although the disk is full. The eviction manager may not have noticed
    /// that yet, and gets `timeout` to do so.
    pub(crate) async fn spares_images(&self, timeout: Duration) -> bool {
        if self.is_empty() {
            return false;
        }

        let mut pressure = self.pressure.subscribe();
        let noticed = pressure.wait_for(|pressure| matches!(pressure, VolumePressure::Present(_)));
        if tokio::time::timeout(timeout, noticed).await.is_err() {
            tracing::debug!("no local volume is reported to fill the disk, so images are not spared");
        }
        self.shortage().is_some_and(|shortage| shortage.spares_images)
    }

    /// Waits until the eviction manager has checked the disk for the first time.
    async fn wait_for_first_check(&self) {
        let mut pressure = self.pressure.subscribe();
        // The channel cannot close, because `self` is its sender.
        let _ = pressure.wait_for(|pressure| !matches!(pressure, VolumePressure::Unknown)).await;
    }

    /// Fails if a new pod must not write to a volume. The mount is retried, so the pod waits. Rejecting it
    /// instead would make its controller create one failed pod after another.
    pub(super) async fn check_writable(&self, volume: &TrackedVolume) -> Result<()> {
        self.wait_for_first_check().await;
        let Some(shortage) = self.shortage() else { return Ok(()) };

        if let Some(stopped) = shortage.stopped.iter().find(|it| it.volume.name == volume.name) {
            return Err(Error::Failed(stopped.message.clone()));
        }

        let is_on_this_disk = self.volumes.lock().contains_key(&volume.name);
        if !is_on_this_disk {
            return Ok(());
        }

        // The successor of a pod with an ephemeral volume has a new claim, and would go on filling the disk. So
        // new volumes, which are still empty, wait while any volume of their namespace is stopped.
        let Some(stopped) = shortage.stopped.iter().find(|it| it.volume.namespace == volume.namespace) else {
            return Ok(());
        };
        let path = volume.path.clone();
        let is_new =
            blocking(move || Ok(path.read_dir().is_ok_and(|mut entries| entries.next().is_none()))).await?;
        if is_new {
            return Err(Error::Failed(format!("new volumes of this namespace wait. {}", stopped.message)));
        }
        Ok(())
    }
}

/// Returns a PV's capacity in bytes.
pub(crate) fn capacity_bytes(spec: &PersistentVolumeSpec) -> u64 {
    let capacity = spec.capacity.as_ref().and_then(|capacity| capacity.get("storage"));
    u64::try_from(capacity.map_or(0, quantity::value)).unwrap_or(0)
}

/// Skips the records that cannot be read. The next mount of such a volume writes its record again.
fn read_records(dir: &Path) -> BTreeMap<String, TrackedVolume> {
    let texts = readable_entries(dir).filter_map(|entry| fs::read(entry.path()).ok());
    let volumes = texts.filter_map(|text| serde_json::from_slice::<TrackedVolume>(&text).ok());
    volumes.map(|volume| (volume.name.clone(), volume)).collect()
}
