//! Keeps the node's pull records on disk, in `<root>/image-pulls/<runtime>.json`.
//!
//! An intent is written before a pull with a pod's credentials. So an image is never taken for preloaded while its pull is under way, nor
//! after that was cancelled or the kubelet was killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use kube_node_host::files;
use kube_node_seam::image_name::{normalize, repository};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::records::{Fingerprint, Record, Records};
use crate::{
    Error, Result,
    config::{Config, Files},
    seam::{ImageService, ImageStatus},
    volumes::{blocking, make_private},
};

/// The pull records of one runtime. Clones share them; the default keeps them in memory only.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pulls(Arc<Mutex<State>>);

/// Locked while images are listed, so that no record is pruned for an image newer than the list.
#[derive(Debug, Default)]
struct State {
    path: Option<PathBuf>,
    records: Records,
    saved: Records,
    /// The intents of pulls that are under way.
    active: BTreeMap<String, Weak<String>>,
    /// Intents that had no pull at the last pruning.
    abandoned: BTreeSet<String>,
}

/// A pull under way, holding its repository.
#[derive(Debug)]
pub(crate) struct Intent(Arc<String>);

impl Pulls {
    /// Records are per runtime, since the images of one are missing from the list of another.
    pub(crate) async fn open(config: &Config, runtime: &str) -> Self {
        if config.files == Files::Skip {
            return Self::default();
        }
        let path = config.root_dir.join("image-pulls").join(format!("{}.json", runtime.replace('/', "_")));
        let file = path.clone();
        let loaded =
            blocking(move || read(&file).map_err(Error::io(format!("read {}", file.display())))).await;
        let records = loaded.unwrap_or_else(|error| {
            tracing::error!(%error, "lost the image pull records, so every image will be verified again");
            Records::lost()
        });
        Self(Arc::new(Mutex::new(State {
            path: Some(path),
            saved: records.clone(),
            records,
            ..State::default()
        })))
    }

    pub(crate) async fn record_of(&self, image: &ImageStatus) -> Record {
        self.0.lock().await.records.get(image)
    }

    /// Announces a pull with a pod's credentials, which must not begin if this fails.
    pub(crate) async fn begin(&self, images: &dyn ImageService, image: &str) -> Result<Intent> {
        let mut state = self.lock().await;
        state.records.sync(&images.list().await?);
        let repository = repository(&normalize(image)).to_owned();
        let shared = state.active.get(&repository).and_then(Weak::upgrade);
        let intent = shared.unwrap_or_else(|| Arc::new(repository.clone()));
        state.active.insert(repository.clone(), Arc::downgrade(&intent));
        state.abandoned.remove(&repository);
        state.records.intents.insert(repository);
        save(state).await.map(|()| Intent(intent))
    }

    /// Records a successful pull.
    pub(crate) async fn pulled(&self, id: &str, fingerprints: &[Fingerprint]) {
        let mut state = self.lock().await;
        state.records.pulled(id, fingerprints);
        save_or_warn(state).await;
    }

    /// Ends a pull, successful or not.
    pub(crate) async fn end(&self, images: &dyn ImageService, intent: Intent) {
        let mut state = self.lock().await;
        // A pull that reported an error may have left its image. If that cannot be told, the intent stays for `prune`.
        let Ok(listed) = images.list().await else { return };
        state.records.sync(&listed);
        if let Some(repository) = Arc::into_inner(intent.0) {
            state.active.remove(&repository);
            state.records.intents.remove(&repository);
        }
        save_or_warn(state).await;
    }

    /// Removes the records of images that are gone, and intents that had no pull twice in a row: a cancelled pull may still finish.
    pub(crate) async fn prune(&self, images: &dyn ImageService) {
        let mut state = self.lock().await;
        let Ok(listed) = images.list().await else { return };
        let State { records, active, abandoned, .. } = &mut *state;
        records.sync(&listed);
        active.retain(|_, intent| intent.strong_count() > 0);
        records.intents.retain(|intent| !abandoned.contains(intent));
        *abandoned = records.intents.iter().filter(|intent| !active.contains_key(*intent)).cloned().collect();
        save_or_warn(state).await;
    }

    async fn lock(&self) -> OwnedMutexGuard<State> {
        Arc::clone(&self.0).lock_owned().await
    }
}

/// Unlike [`files::read_json`], it does not take a damaged file for a missing one.
fn read(path: &Path) -> io::Result<Records> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Records::default()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}

/// The writing thread holds the lock, so that a cancelled caller lets no second writer in.
async fn save(mut state: OwnedMutexGuard<State>) -> Result<()> {
    let Some(path) = state.path.clone().filter(|_| state.records != state.saved) else { return Ok(()) };
    blocking(move || {
        let written = path
            .parent()
            .map_or(Ok(()), make_private)
            .and_then(|()| files::write_json(&path, &state.records));
        written.map_err(Error::io(format!("write {}", path.display())))?;
        state.saved = state.records.clone();
        Ok(())
    })
    .await
}

/// The intent on disk protects the image until a later write succeeds.
async fn save_or_warn(state: OwnedMutexGuard<State>) {
    if let Err(error) = save(state).await {
        tracing::warn!(%error, "failed to save the image pull records");
    }
}

#[cfg(test)]
mod tests;
