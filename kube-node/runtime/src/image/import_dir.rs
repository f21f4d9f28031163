//! Imports image archives from the store's `images/` directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_node_seam::{Error, Result};
use kube_shared_base::next_poll;

use super::file_names::dir_entries;
use super::import::source_fingerprint;
use super::store::ImageStore;

/// The interval between scans of the import directory.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Maps each file in the import directory to its fingerprint, or to `None` if that cannot be read.
type ImportDirSnapshot = BTreeMap<PathBuf, Option<String>>;

/// An exclusive lock on importing from an image store's `images/` directory. While it is held,
/// [`ImageStore::open`] skips the directory and returns immediately.
///
/// ```no_run
/// # async fn example(data: &std::path::Path) -> kube_node_seam::Result<()> {
/// use kube_node_runtime::image::{ImageStore, ImportFolder};
///
/// let folder = ImportFolder::claim(data)?;
/// let store = ImageStore::open(data).await?;
/// tokio::spawn(folder.watch(&store));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct ImportFolder {
    path: PathBuf,
    lock_file: File,
}

impl ImportFolder {
    /// Locks the import directory of the store under `data`.
    ///
    /// # Errors
    /// Returns [`Error::Conflict`] if the directory is already claimed, and [`Error::Io`] if it cannot be created.
    pub fn claim(data: &Path) -> Result<Self> {
        let path = data.join("images");
        let opened = fs::create_dir_all(&path).and_then(|()| File::open(&path));
        let lock = opened.map_err(Error::io(format!("create {}", path.display())))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path, lock_file: lock }),
            Err(fs::TryLockError::WouldBlock) => {
                Err(Error::Conflict(format!("{} is being imported already", path.display())))
            }
            Err(fs::TryLockError::Error(error)) => Err(Error::io(format!("lock {}", path.display()))(error)),
        }
    }

    /// Imports the existing files, then each added or modified file once it has stopped changing. Never
    /// completes. From this call until the first scan finishes, and during later imports, lookups of a
    /// missing image wait for the import.
    pub fn watch(self, store: &ImageStore) -> impl Future<Output = ()> + Send + use<> {
        // The guard is taken outside the future, so that lookups wait even before it is first polled.
        let first_import = store.begin_import();
        let store = store.clone();

        async move {
            let mut previous = self.scan();
            import(&store, previous.keys()).await;
            drop(first_import);

            let mut attempted = previous.clone();
            loop {
                tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
                let current = self.scan();

                // A file that has changed gets a new attempt, once two scans agree that it is complete.
                attempted.retain(|path, fingerprint| current.get(path) == Some(fingerprint));
                let mut due = current.clone();
                due.retain(|path, fingerprint| {
                    previous.get(path) == Some(fingerprint) && !attempted.contains_key(path)
                });

                import(&store, due.keys()).await;
                attempted.append(&mut due);
                previous = current;
            }
        }
    }

    /// Imports the existing files and releases the lock.
    pub(super) async fn import_once(self, store: &ImageStore) {
        import(store, self.scan().keys()).await;

        // Unlock explicitly: closing the file is not enough if a process forked in the meantime shares the
        // descriptor. If this fails, the file is closed anyway.
        let _ = self.lock_file.unlock();
    }

    fn scan(&self) -> ImportDirSnapshot {
        let mut snapshot = ImportDirSnapshot::new();
        for entry in dir_entries(&self.path) {
            // Skip hidden files, which tools such as rsync use for incomplete transfers.
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }

            let path = entry.path();
            if path.is_file() || path.is_dir() {
                // An entry without a fingerprint is listed too, so that its import reports the error.
                let fingerprint = source_fingerprint(&path).ok();
                snapshot.insert(path, fingerprint);
            }
        }
        snapshot
    }
}

async fn import(store: &ImageStore, paths: impl Iterator<Item = &PathBuf>) {
    let _importing = store.begin_import();
    for path in paths {
        match store.import(path).await {
            Ok(ids) => tracing::info!(path = %path.display(), images = ids.len(), "images imported"),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "image import failed, skipping the file");
            }
        }
    }
}
