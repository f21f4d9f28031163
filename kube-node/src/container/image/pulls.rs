//! Persists the node's image pull records in `<root>/image-pulls/<runtime>.json`.
//!
//! Before any pull that uses a pod's credentials, a pull intent (a marker for the image's repository) is
//! written to disk. An image is therefore never mistaken for a preloaded one while its pull is in progress,
//! or after the pull was cancelled or the kubelet was killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use kube_node_host::files;
use kube_node_seam::image_name::{normalize, repository};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::records::{CredentialFingerprint, PullRecord, PullRecords};
use crate::{
    Error, Result,
    config::{Config, PodFilesMode},
    host::{blocking::blocking, files::create_kubelet_dir},
    seam::{ImageService, ImageStatus},
};

/// The number of image garbage collection checks after which an image's last failed pull is forgotten.
const FAILURE_RETENTION_CHECKS: u32 = 12;

/// The image pull records of one runtime. Clones share the same records, and the default value keeps them
/// only in memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct ImagePullManager(Arc<Mutex<ImagePullState>>);

/// The pull records and intents. Locked while images are listed, so that the record of an image newer than
/// the list is not pruned.
#[derive(Debug, Default)]
struct ImagePullState {
    /// The file of the records, or `None` if they are kept only in memory.
    path: Option<PathBuf>,
    records: PullRecords,
    /// The records as they were last read or written, so that unchanged ones are not written again.
    saved: PullRecords,
    /// The intents of pulls in progress, by repository.
    active: BTreeMap<String, Weak<String>>,
    /// The repositories whose pull intent (the on-disk marker of an unfinished pull) had no pull in progress
    /// at the last prune.
    abandoned: BTreeSet<String>,
    /// The images whose pulls have recently failed for lack of disk space, by name.
    too_large: BTreeMap<String, SpaceFailures>,
}

/// An image's failed pulls, counted in image garbage collection checks.
#[derive(Debug, Default)]
struct SpaceFailures {
    /// The number of checks that followed a failure.
    failed_checks: u32,
    checks_since_failure: u32,
}

impl SpaceFailures {
    /// The failed checks that free space, at ever longer intervals. The second check is among them, since the
    /// first spares the images that it sees for the first time.
    const EARLY_COLLECTIONS: [u32; 4] = [1, 2, 16, 128];
    /// The number of failed checks between the later collections.
    const MAX_COLLECTION_INTERVAL: u32 = 1024;

    fn record_failure(&mut self) {
        self.checks_since_failure = 0;
    }

    /// Counts one check, and returns whether it should free space for the image.
    fn record_check(&mut self) -> bool {
        let has_failed_since_last_check = self.checks_since_failure == 0;
        self.checks_since_failure += 1;
        if !has_failed_since_last_check {
            return false;
        }

        self.failed_checks = self.failed_checks.saturating_add(1);
        Self::EARLY_COLLECTIONS.contains(&self.failed_checks)
            || self.failed_checks.is_multiple_of(Self::MAX_COLLECTION_INTERVAL)
    }
}

/// A guard for an image pull in progress, which keeps the on-disk pull intent of its repository from being removed.
#[derive(Debug)]
pub(crate) struct PullIntentGuard(Arc<String>);

impl ImagePullManager {
    /// Loads the pull records of `runtime`. Each runtime has its own records, because one runtime does not
    /// list another's images.
    pub(crate) async fn open(config: &Config, runtime: &str) -> Self {
        if config.files == PodFilesMode::Skip {
            return Self::default();
        }
        let path = config.root_dir.join("image-pulls").join(format!("{}.json", runtime.replace('/', "_")));
        let file = path.clone();
        let loaded =
            blocking(move || read(&file).map_err(Error::io(format!("read {}", file.display())))).await;
        let records = loaded.unwrap_or_else(|error| {
            tracing::error!(%error, "lost the image pull records, so every image will be verified again");
            PullRecords::lost()
        });
        Self(Arc::new(Mutex::new(ImagePullState {
            path: Some(path),
            saved: records.clone(),
            records,
            ..ImagePullState::default()
        })))
    }

    pub(crate) async fn record_of(&self, image: &ImageStatus) -> PullRecord {
        self.0.lock().await.records.get(image)
    }

    /// Persists the intent to pull with a pod's credentials. The pull must not start if this fails.
    pub(crate) async fn begin_pull(&self, images: &dyn ImageService, image: &str) -> Result<PullIntentGuard> {
        let mut state = self.lock().await;
        state.records.sync(&images.list().await?);

        // Concurrent pulls from one repository share an intent, so that only the last of them clears it.
        let repository = repository(&normalize(image)).to_owned();
        let shared = state.active.get(&repository).and_then(Weak::upgrade);
        let intent = shared.unwrap_or_else(|| Arc::new(repository.clone()));
        state.active.insert(repository.clone(), Arc::downgrade(&intent));
        state.abandoned.remove(&repository);
        state.records.intents.insert(repository);

        save(state).await?;
        Ok(PullIntentGuard(intent))
    }

    /// Records a successful pull.
    pub(crate) async fn record_pulled(&self, id: &str, fingerprints: &[CredentialFingerprint]) {
        let mut state = self.lock().await;
        state.records.record_pulled(id, fingerprints);
        save_or_warn(state).await;
    }

    /// Records a failed pull. A CRI runtime reports a full disk only in the error's text.
    pub(crate) async fn record_failed(&self, image: &str, error: &str) {
        if error.to_ascii_lowercase().contains("no space left on device") {
            self.0.lock().await.too_large.entry(image.to_owned()).or_default().record_failure();
        }
    }

    /// Resets the backoff of an image that has turned out to fit.
    pub(crate) async fn forget_failures(&self, image: &str) {
        self.0.lock().await.too_large.remove(image);
    }

    /// Returns whether a pull has failed for lack of disk space since the last call. An image that keeps failing
    /// counts with exponential backoff: it may never fit, and making room deletes other pods' unused images.
    pub(crate) async fn take_lacks_space(&self) -> bool {
        let mut state = self.0.lock().await;
        let mut lacks_space = false;
        for failures in state.too_large.values_mut() {
            lacks_space |= failures.record_check();
        }
        state.too_large.retain(|_, failures| failures.checks_since_failure < FAILURE_RETENTION_CHECKS);
        lacks_space
    }

    /// Finishes a pull, whether it succeeded or not, and clears its intent.
    pub(crate) async fn end_pull(&self, images: &dyn ImageService, intent: PullIntentGuard) {
        let mut state = self.lock().await;

        // A failed pull may still have stored its image, which must get its record while the intent exists.
        match images.list().await {
            Ok(listed) => state.records.sync(&listed),
            Err(error) => {
                tracing::debug!(%error, "failed to list images, so the pull intent stays until it is pruned");
                return;
            }
        }

        // Only the last of the concurrent pulls from a repository holds the sole reference to their intent.
        if let Some(repository) = Arc::into_inner(intent.0) {
            state.active.remove(&repository);
            state.records.intents.remove(&repository);
        }
        save_or_warn(state).await;
    }

    /// Removes the pull records of deleted images, and the pull intents that had no pull in progress at two
    /// consecutive calls. The delay allows for a cancelled pull that still completes.
    pub(crate) async fn prune(&self, images: &dyn ImageService) {
        let mut state = self.lock().await;
        let listed = match images.list().await {
            Ok(listed) => listed,
            Err(error) => {
                tracing::debug!(%error, "failed to list images, so the pull records are not pruned this time");
                return;
            }
        };

        let ImagePullState { records, active, abandoned, .. } = &mut *state;
        records.sync(&listed);
        active.retain(|_, intent| intent.strong_count() > 0);
        records.intents.retain(|intent| !abandoned.contains(intent));
        *abandoned = records.intents.iter().filter(|intent| !active.contains_key(*intent)).cloned().collect();
        save_or_warn(state).await;
    }

    async fn lock(&self) -> OwnedMutexGuard<ImagePullState> {
        Arc::clone(&self.0).lock_owned().await
    }
}

/// Reads the pull records. Unlike [`files::read_json`], this treats a corrupt file as an error instead of as
/// missing.
fn read(path: &Path) -> io::Result<PullRecords> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(PullRecords::default()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}

/// Writes the records if they have changed. The blocking task owns the lock, so that cancelling the caller
/// cannot let a second writer in.
async fn save(mut state: OwnedMutexGuard<ImagePullState>) -> Result<()> {
    let Some(path) = state.path.clone() else { return Ok(()) };
    if state.records == state.saved {
        return Ok(());
    }

    blocking(move || {
        write(&path, &state.records).map_err(Error::io(format!("write {}", path.display())))?;
        state.saved = state.records.clone();
        Ok(())
    })
    .await
}

fn write(path: &Path, records: &PullRecords) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        create_kubelet_dir(dir)?;
    }
    files::write_json(path, records)
}

/// Saves the image pull records and only logs a failure. Until a later write succeeds, the pull intent on
/// disk keeps the image from counting as preloaded.
async fn save_or_warn(state: OwnedMutexGuard<ImagePullState>) {
    if let Err(error) = save(state).await {
        tracing::warn!(%error, "failed to save the image pull records, keeping them in memory");
    }
}

#[cfg(test)]
mod tests;
