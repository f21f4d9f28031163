//! Image archives that wait for a stopped node.
//!
//! The import directory would not do: it is read in the background, so a pod could start from the image that an
//! archive replaces, and its files stay.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_node::internal::image::{ImageStore, Progress};

use crate::storage::json_file;

/// Holds files named `SEQUENCE-ORIGIN`. The import directory skips hidden entries.
const QUEUE_DIR: &str = "images/.queue";
/// The temporary file of a push, guarded by the lock on the queue directory.
const STAGING_FILE: &str = ".staging";
const MAX_ARCHIVES: usize = 100;

/// The reason why the queue cannot be filled or drained.
#[derive(Debug, thiserror::Error)]
enum QueueError {
    #[error("{} archives are waiting already: start the node", MAX_ARCHIVES)]
    Full,
    #[error("{}: {cause}", dir.display())]
    List { dir: PathBuf, cause: io::Error },
    #[error("a queued image was not loaded ({cause}): start again, or delete {} from the node", path.display())]
    Load { path: PathBuf, cause: Failure },
}

/// Queues an archive for the next start of the node in `data_dir`, and returns its path. `origin` is its file name.
pub fn push(data_dir: &Path, archive: impl Read, origin: &Path) -> Result<PathBuf, Failure> {
    let dir = data_dir.join(QUEUE_DIR);
    fs::create_dir_all(&dir)?;
    let lock = File::open(&dir)?;
    lock.lock()?;

    let queued = list(&dir)?;
    if queued.len() >= MAX_ARCHIVES {
        return Err(QueueError::Full.into());
    }

    let sequence = queued.last().map_or(0, |last| last.sequence.saturating_add(1));
    let path = dir.join(format!("{sequence}-{}", origin.file_name().unwrap_or_default().display()));
    let staging = dir.join(STAGING_FILE);
    if let Err(error) = stage(&staging, archive, origin) {
        // If this fails, the next push or start removes the file.
        let _ = fs::remove_file(&staging);
        return Err(error);
    }

    fs::rename(staging, &path)?;
    lock.sync_all()?;
    Ok(path)
}

/// Loads the queued archives in order, and deletes them. One that fails is kept with all later ones, and the node must
/// not start: its pods would run the former image, and a later attempt could replace a newer one.
pub(super) async fn drain(data_dir: &Path, store: &ImageStore) -> Result<(), Failure> {
    let dir = data_dir.join(QUEUE_DIR);
    if !dir.exists() {
        return Ok(());
    }

    // A staging file is abandoned unless a push holds the lock.
    if let Ok(lock) = File::open(&dir)
        && lock.try_lock().is_ok()
    {
        let _absent = fs::remove_file(dir.join(STAGING_FILE));
    }

    let archives = list(&dir).map_err(|cause| QueueError::List { dir, cause })?;
    for archive in archives {
        let loaded = archive.load(store).await;
        loaded.map_err(|cause| QueueError::Load { path: archive.path, cause })?;
    }
    Ok(())
}

/// Copies an archive to `path`, and checks it.
fn stage(path: &Path, mut archive: impl Read, origin: &Path) -> Result<(), Failure> {
    let _absent = fs::remove_file(path);
    let mut file = File::create_new(path)?;
    io::copy(&mut archive, &mut file)?;
    file.sync_all()?;

    Ok(ImageStore::check_archive(File::open(path)?, origin)?)
}

struct QueuedArchive {
    sequence: u64,
    origin: PathBuf,
    path: PathBuf,
}

impl QueuedArchive {
    async fn load(&self, store: &ImageStore) -> Result<(), Failure> {
        let file = match File::open(&self.path) {
            // The command has seen the node start, and sends the archive itself.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file?,
        };

        store.load(file, &self.origin, &Progress::default()).await?;
        json_file::remove(&self.path)
    }

    /// Parses a file name of the form `SEQUENCE-ORIGIN`.
    fn from_path(path: PathBuf) -> Option<Self> {
        let (sequence, origin) = path.file_name()?.to_str()?.split_once('-')?;
        Some(Self { sequence: sequence.parse().ok()?, origin: origin.into(), path })
    }
}

/// Returns the queued archives, oldest first.
fn list(dir: &Path) -> io::Result<Vec<QueuedArchive>> {
    let mut archives = Vec::new();
    for entry in fs::read_dir(dir)? {
        if let Some(archive) = QueuedArchive::from_path(entry?.path()) {
            archives.push(archive);
        }
    }

    archives.sort_by_key(|archive| archive.sequence);
    Ok(archives)
}
