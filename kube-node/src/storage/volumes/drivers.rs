//! The lifecycle of CSI volumes, which are staged once per node and published once per pod.
//!
//! Usage is recorded only on disk, in upstream's locations. A `vol_data.json` in a pod's volume directory
//! means that the pod uses the volume, and one in a staging directory means that the volume is staged. The
//! file is written before the CSI call and removed only after the reverse call succeeds, so a kubelet that
//! was killed in between finds everything it may have to undo.

use std::{
    collections::{BTreeSet, HashMap},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    AttachedVolumes, PodDirs,
    call_backoff::CallBackoff,
    manager::io,
    plugins::{StorageDriver, StoragePlugins},
    read_write_once_pod,
    selinux::LabelConflict,
    teardown::{check_no_mount_references, remove_leftover_files, remove_mount_point},
    vol_data::{self, CsiVolumeData, Published, StagedVolume},
};
use crate::{
    Error, Result,
    host::{blocking::blocking, files::create_kubelet_dir, locks::KeyedLocks},
    seam::{ExpandVolume, PublishVolume, StageVolume, StoragePlugin, VolumeRef},
};

/// Stages, publishes and expands a node's CSI volumes, and tracks their state.
pub(super) struct CsiVolumeManager {
    pub(super) plugins: StoragePlugins,
    root: PathBuf,
    /// Per-volume locks, so that a volume is not unstaged while a pod starts using it.
    locks: KeyedLocks<CsiVolumeData>,
    pod_removed: Notify,
    /// The volumes that this kubelet process has published, by target path.
    published: Mutex<HashMap<PathBuf, PublishedVolume>>,
    /// The staging paths that further pods can use without another `NodeStageVolume`, each with the driver
    /// instance that staged it. A restarted driver may have lost its mounts.
    staging_paths: Mutex<HashMap<PathBuf, Weak<dyn StoragePlugin>>>,
    stage_backoff: CallBackoff<StageVolume>,
    publish_backoff: CallBackoff<PublishVolume>,
    pub(super) expand_backoff: CallBackoff<ExpandVolume>,
    /// For `NodeUnpublishVolume` and `NodeUnstageVolume`, whose paths never coincide.
    teardown_backoff: CallBackoff<VolumeRef>,
}

struct PublishedVolume {
    /// The publish request, without secrets.
    request: PublishVolume,
    /// The volume's size at the target path, once it is known.
    bytes: Option<u64>,
}

impl CsiVolumeManager {
    pub(super) fn new(plugins: StoragePlugins, root: PathBuf) -> Self {
        Self {
            plugins,
            root,
            locks: KeyedLocks::default(),
            pod_removed: Notify::new(),
            published: Mutex::default(),
            staging_paths: Mutex::default(),
            stage_backoff: CallBackoff::default(),
            publish_backoff: CallBackoff::default(),
            expand_backoff: CallBackoff::default(),
            teardown_backoff: CallBackoff::default(),
        }
    }

    pub(super) fn published(&self, target: &Path) -> Option<PublishVolume> {
        self.published.lock().get(target).map(|volume| volume.request.clone())
    }

    pub(super) fn record_published(&self, request: PublishVolume) {
        self.published.lock().insert(request.target_path.clone(), PublishedVolume { request, bytes: None });
    }

    /// Returns the size that the CSI volume published at `target` was last expanded to. If none is recorded
    /// yet, records and returns `current`.
    pub(super) fn size(&self, target: &Path, current: u64) -> u64 {
        match self.published.lock().get_mut(target) {
            Some(volume) => *volume.bytes.get_or_insert(current),
            None => current,
        }
    }

    /// Records that a pod uses a volume. From then on the volume is in the Node's `volumesInUse` and is not
    /// unstaged. Returns the SELinux label to mount it with, which is the recorded one if the pod has it already,
    /// and empty for none. The inner error means that the volume has another label, and nothing was recorded.
    pub(super) async fn reserve(
        &self,
        vol_data: &CsiVolumeData,
        target: &Path,
        is_exclusive: bool,
        selinux_label: Option<String>,
    ) -> Result<Result<String, LabelConflict>> {
        let _guard = self.locks.lock(vol_data).await;
        let vol_data = vol_data.clone();
        let root = self.root.clone();
        let volume_dir = target.parent().unwrap_or(target).to_owned();
        let reserved = blocking(move || {
            if is_exclusive && is_used_by_other_pod(&root, &vol_data, &volume_dir)? {
                return Err(read_write_once_pod::in_use_error());
            }

            let label = match selinux_label {
                Some(label) => settle_label(&root, &vol_data, &volume_dir, label)?,
                None => Ok(String::new()),
            };
            if let Ok(label) = &label {
                vol_data.write_for_pod(&volume_dir, label)?;
            }
            Ok(label)
        })
        .await;

        // The volume may only be staged with another label because it has not been unstaged yet.
        if !matches!(reserved, Ok(Ok(_))) {
            self.trigger_unstage();
        }
        reserved
    }

    pub(super) async fn stage(
        &self,
        driver: &StorageDriver,
        vol_data: &CsiVolumeData,
        request: &StageVolume,
        target: &Path,
        selinux_label: String,
    ) -> Result<()> {
        let _guard = self.locks.lock(vol_data).await;
        let instance = Arc::downgrade(&driver.plugin);
        if self.staging_paths.lock().get(&request.staging_path).is_some_and(|it| it.ptr_eq(&instance)) {
            return Ok(());
        }
        self.stage_backoff.check(driver, target, request)?;
        self.teardown_backoff.forget(&request.staging_path);

        let staged = StagedVolume {
            vol_data: vol_data.clone(),
            dir: request.staging_path.parent().unwrap_or(&self.root).to_owned(),
        };
        let new = staged.clone();
        let is_first = blocking(move || {
            let is_first = !new.path().exists();
            new.vol_data.write(&new.dir, &selinux_label)?;
            create_kubelet_dir(&new.path()).map_err(io("create", &new.path()))?;
            Ok(is_first)
        })
        .await?;

        let result = driver.plugin.stage(request).await;
        self.stage_backoff.record(driver, target, request, &result);
        if result.is_ok() && !driver.is_built_in() {
            self.staging_paths.lock().insert(request.staging_path.clone(), instance);
        }

        if is_first && had_no_effect(driver, &result) {
            // This fails if something is mounted after all. The record then stays, so that the volume is unstaged.
            let _ = blocking(move || remove_staging_dir(&staged)).await;
        }
        result
    }

    pub(super) async fn publish(&self, driver: &StorageDriver, request: &PublishVolume) -> Result<()> {
        let target = &request.target_path;
        self.publish_backoff.check(driver, target, request)?;

        let is_first = set_published(target, Published::Possibly).await?;
        let result = driver.plugin.publish(request).await;
        self.publish_backoff.record(driver, target, request, &result);

        if is_first && had_no_effect(driver, &result) {
            set_published(target, Published::Never).await?;
        }
        result
    }

    pub(super) async fn expand(
        &self,
        driver: &StorageDriver,
        vol_data: &CsiVolumeData,
        request: &ExpandVolume,
    ) -> Result<()> {
        let _guard = self.locks.lock(vol_data).await;
        let result = driver.plugin.expand(request).await;
        self.expand_backoff.record(driver, &request.path, request, &result);
        result?;

        if let Some(volume) = self.published.lock().get_mut(&request.path) {
            volume.bytes = Some(request.bytes);
        }
        Ok(())
    }

    /// Unpublishes all CSI volumes of a pod. A failure of one volume does not block the others.
    pub(super) async fn unpublish_all(&self, dirs: &PodDirs) -> Result<()> {
        self.unpublish_where(dirs, |_| true).await
    }

    /// Leaves out inline volumes, whose data ends when they are unpublished.
    pub(super) async fn unpublish_persistent(&self, dirs: &PodDirs) -> Result<()> {
        self.unpublish_where(dirs, |volume| !volume.is_inline()).await
    }

    async fn unpublish_where(&self, dirs: &PodDirs, is_wanted: fn(&CsiVolumeData) -> bool) -> Result<()> {
        let volumes = dirs.volumes();
        let mut recorded = blocking(move || vol_data::in_pod(&volumes)).await?;
        recorded.retain(|(_, volume)| is_wanted(volume));
        futures::future::join_all(recorded.into_iter().map(|(dir, vol_data)| self.unpublish(dir, vol_data)))
            .await
            .into_iter()
            .collect()
    }

    async fn unpublish(&self, dir: PathBuf, vol_data: CsiVolumeData) -> Result<()> {
        let target = dir.join(vol_data::TARGET_DIR);
        self.forget_published(&target, &vol_data);
        self.stage_backoff.forget(&target);
        self.publish_backoff.forget(&target);
        self.expand_backoff.forget(&target);

        let is_built_in = self.plugins.get(&vol_data.driver_name).is_ok_and(|driver| driver.is_built_in());
        let may_leave_files = is_built_in || vol_data.is_inline();
        let volume = VolumeRef { id: vol_data.volume_handle, ..VolumeRef::default() };
        let result = self.call_unpublish(&vol_data.driver_name, &volume, &target).await;

        // A driver that refused to publish a volume may also refuse to unpublish it, which must not keep the pod.
        let record_dir = dir.clone();
        if blocking(move || Ok(vol_data::publish_state(&record_dir))).await? != Published::Never {
            result?;
        }
        self.teardown_backoff.forget(&target);

        if may_leave_files {
            let dir = dir.clone();
            blocking(move || remove_leftover_files(&dir)).await?;
        }

        // Release the volume now, so that it can be detached even if another of the pod's volumes is stuck.
        // A failure is left to the removal of the pod's directory, which repeats the attempt.
        let released = blocking(move || {
            remove_mount_point(&target)?;
            CsiVolumeData::remove(&dir)
        })
        .await;
        match released {
            Ok(()) => self.trigger_unstage(),
            Err(error) => tracing::debug!(%error, "failed to release an unpublished volume early"),
        }
        Ok(())
    }

    async fn call_unpublish(&self, driver_name: &str, volume: &VolumeRef, target: &Path) -> Result<()> {
        let driver = self.plugins.get(driver_name)?;
        self.teardown_backoff.call(&driver, target, volume, || driver.plugin.unpublish(volume, target)).await
    }

    fn forget_published(&self, target: &Path, vol_data: &CsiVolumeData) {
        let staging_path = vol_data::staging_path(&self.root, vol_data);
        let mut published = self.published.lock();
        published.remove(target);
        if !published.values().any(|volume| volume.request.staging_path == staging_path) {
            self.staging_paths.lock().remove(&staging_path);
        }
    }

    /// Triggers a check for unused volumes, because a removed pod may have been the last user of one.
    pub(super) fn trigger_unstage(&self) {
        self.pod_removed.notify_one();
    }

    /// Unstages volumes that no pod uses: at startup, whenever a pod is removed or a driver registers, and at
    /// least once per `interval`. A hung driver does not block other volumes. Never returns.
    pub(super) async fn unstage_unused(&self, interval: Duration, attached: &AttachedVolumes) {
        let mut busy = BTreeSet::new();
        let mut calls = FuturesUnordered::new();
        let mut plugins = self.plugins.changes();
        loop {
            for staged in self.unused().await {
                // The call of an earlier round may still be running.
                let is_idle = busy.insert(staged.vol_data.clone());
                if is_idle {
                    calls.push(self.try_unstage(staged));
                }
            }

            let mut resync = std::pin::pin!(tokio::time::timeout(interval, self.pod_removed.notified()));
            loop {
                tokio::select! {
                    Some(vol_data) = calls.next() => {
                        busy.remove(&vol_data);
                        attached.notify_in_use_changed();
                    }
                    Ok(()) = plugins.changed() => break,
                    _ = &mut resync => break,
                }
            }
        }
    }

    /// Unstages, in a single pass, the CSI volumes that no pod uses. See [`unstage_unused`](Self::unstage_unused).
    #[cfg(test)]
    pub(super) async fn unstage_unused_now(&self) {
        futures::future::join_all(self.unused().await.into_iter().map(|staged| self.try_unstage(staged)))
            .await;
    }

    async fn unused(&self) -> Vec<StagedVolume> {
        match (self.staged().await, self.used().await) {
            (Ok(staged), Ok(used)) => {
                staged.into_iter().filter(|staged| !used.contains(&staged.vol_data)).collect()
            }
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%error, "failed to list the volumes in use, skipping unstage");
                Vec::new()
            }
        }
    }

    async fn try_unstage(&self, staged: StagedVolume) -> CsiVolumeData {
        if let Err(error) = self.unstage(&staged).await {
            let CsiVolumeData { driver_name, volume_handle, .. } = &staged.vol_data;
            tracing::warn!(driver_name, volume_handle, %error, "NodeUnstageVolume failed, retrying later");
        }
        staged.vol_data
    }

    async fn staged(&self) -> Result<Vec<StagedVolume>> {
        let root = self.root.clone();
        blocking(move || vol_data::staged(&root)).await
    }

    async fn used(&self) -> Result<BTreeSet<CsiVolumeData>> {
        let root = self.root.clone();
        blocking(move || vol_data::used(&root)).await
    }

    async fn unstage(&self, staged: &StagedVolume) -> Result<()> {
        let _guard = self.locks.lock(&staged.vol_data).await;
        if self.used().await?.contains(&staged.vol_data) {
            return Ok(());
        }

        let path = staged.path();
        blocking(move || check_no_mount_references(&path)).await?;

        self.staging_paths.lock().remove(&staged.path());
        let volume = VolumeRef { id: staged.vol_data.volume_handle.clone(), ..VolumeRef::default() };
        let driver = self.plugins.get(&staged.vol_data.driver_name)?;
        let path = staged.path();
        self.teardown_backoff.call(&driver, &path, &volume, || driver.plugin.unstage(&volume, &path)).await?;

        let staged = staged.clone();
        blocking(move || remove_staging_dir(&staged)).await
    }
}

/// Returns whether `volume` is recorded for a pod other than the one that `volume_dir` belongs to.
fn is_used_by_other_pod(root: &Path, volume: &CsiVolumeData, volume_dir: &Path) -> Result<bool> {
    let recorded = vol_data::in_pods(root)?;
    Ok(recorded.iter().any(|(dir, used)| used == volume && dir.parent() != volume_dir.parent()))
}

/// Updates the record beside a target path, and returns whether that changed it.
async fn set_published(target: &Path, state: Published) -> Result<bool> {
    let dir = target.parent().unwrap_or(target).to_owned();
    blocking(move || vol_data::set_published(&dir, state)).await
}

/// In CSI, a final error (unlike a timeout) means that nothing was staged or published.
fn had_no_effect(driver: &StorageDriver, result: &Result<()>) -> bool {
    let is_final_error = matches!(result, Err(Error::Failed(_) | Error::Invalid(_) | Error::Conflict(_)));
    is_final_error && !driver.is_built_in()
}

/// Returns the SELinux label for the pod whose record of a volume belongs in `volume_dir`. All mounts of a
/// volume share one label, so this fails if the volume is in use or still staged with another.
fn settle_label(
    root: &Path,
    volume: &CsiVolumeData,
    volume_dir: &Path,
    label: String,
) -> Result<Result<String, LabelConflict>> {
    if let Some(recorded) = vol_data::selinux_label(volume_dir)? {
        return Ok(Ok(recorded));
    }

    let users = vol_data::in_pods(root)?.into_iter().filter(|(_, used)| used == volume);
    let mut record_dirs: Vec<PathBuf> = users.map(|(dir, _)| dir).collect();
    if let Some(staging_dir) = vol_data::staging_path(root, volume).parent() {
        record_dirs.push(staging_dir.to_owned());
    }

    for dir in record_dirs {
        if let Some(other) = vol_data::selinux_label(&dir)?
            && other != label
        {
            let volume = volume_dir.file_name().unwrap_or_default().display().to_string();
            return Ok(Err(LabelConflict { volume, used: other, requested: label }));
        }
    }
    Ok(Ok(label))
}

/// Removes a volume's staging directory and `vol_data.json`. The file stays while something is still mounted there.
fn remove_staging_dir(staged: &StagedVolume) -> Result<()> {
    remove_empty_dir(&staged.path())?;
    CsiVolumeData::remove(&staged.dir)?;
    remove_empty_dir(&staged.dir)
}

/// Removes an empty directory. A non-empty directory is left intact and is an error.
fn remove_empty_dir(path: &Path) -> Result<()> {
    match std::fs::remove_dir(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", path)(error)),
        _ => Ok(()),
    }
}
