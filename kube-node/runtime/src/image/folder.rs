//! The folder `images/` of a store.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_node_seam::{Error, Result};

use super::import::looks;
use super::store::ImageStore;

/// Between two looks at the folder.
const LOOK: Duration = Duration::from_secs(2);

/// Files, and what they looked like.
type Listing = BTreeMap<PathBuf, String>;

/// The job of importing what lies in `images/` of a store. While somebody has it, [`ImageStore::open`] leaves the folder alone and returns
/// at once.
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
    /// Takes the job for the store below `data`.
    ///
    /// # Errors
    /// [`Error::Conflict`] when somebody else has it; [`Error::Io`] when the folder cannot be made.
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

    /// Imports what is there, and then each file that is added or changed once it has stopped changing. Never ends. From this call until
    /// the first round is over, and during later ones, the store lets whoever asks for a missing image wait for it.
    pub fn watch(self, store: &ImageStore) -> impl Future<Output = ()> + Send + use<> {
        let (store, first) = (store.clone(), store.importing());
        async move {
            let mut seen = self.listing();
            import(&store, seen.keys()).await;
            drop(first);
            let mut tried = seen.clone();
            loop {
                tokio::time::sleep(LOOK).await;
                let before = std::mem::replace(&mut seen, self.listing());
                tried.retain(|path, looks| seen.get(path) == Some(looks));
                let mut due = seen.clone();
                due.retain(|path, looks| before.get(path) == Some(looks) && !tried.contains_key(path));
                import(&store, due.keys()).await;
                tried.append(&mut due);
            }
        }
    }

    /// Imports what is there now, and gives the job back.
    pub(super) async fn import_once(self, store: &ImageStore) {
        import(store, self.listing().keys()).await;
        // Closing would not do while a process that was forked meanwhile has the descriptor too.
        let _closed_anyway = self.lock_file.unlock();
    }

    fn listing(&self) -> Listing {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        // Hidden files are those that rsync and others are still writing.
        let shown = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        let shown = shown.filter(|entry| entry.path().is_file() || entry.path().is_dir());
        shown.map(|entry| (entry.path(), looks(&entry.path()).unwrap_or_default())).collect()
    }
}

async fn import(store: &ImageStore, paths: impl Iterator<Item = &PathBuf>) {
    let _importing = store.importing();
    for path in paths {
        match store.import(path).await {
            Ok(ids) => tracing::info!(path = %path.display(), images = ids.len(), "images imported"),
            Err(error) => tracing::warn!(path = %path.display(), %error, "image import failed"),
        }
    }
}
