//! A directory of layers that several image stores use at once.
//!
//! | entry | purpose |
//! |---|---|
//! | `NAME` | a layer, which never changes |
//! | `NAME.lock` | locked by the store that creates the layer or links to it; holds the layer's size |
//! | `lock` | shared by those stores, and exclusive while layers are deleted |
//! | `layer-UUID`, `garbage-UUID` | a layer that is being extracted or deleted |

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_node_host::files;

use super::file_names::{is_layer, is_scratch_dir, scratch_name};

const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The layers that several [`ImageStore`](super::ImageStore)s of one user share, also across processes.
///
/// A store uses them if its directory has the entry [`DIR_NAME`](Self::DIR_NAME). It then extracts layers there, and
/// has only a symlink to each in its own `layers/`. It never deletes a shared layer, and shares no names of images.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SharedLayers {
    dir: PathBuf,
}

/// The locks with which a store may create one layer.
#[derive(Debug)]
pub(super) struct LayerLock {
    /// The exclusive lock on `NAME.lock`.
    _layer: File,
    /// The shared lock on `lock`.
    _directory: File,
}

impl SharedLayers {
    /// The name of the shared directory, or of a symlink to it, in a store's directory.
    pub const DIR_NAME: &str = "shared-layers";

    /// Uses the layers in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Returns each layer's name and size in bytes.
    ///
    /// # Errors
    /// Fails if the directory exists and cannot be read.
    pub fn sizes(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut sizes = BTreeMap::new();
        for name in self.names()? {
            if is_layer(&name) {
                let size = self.recorded_size(&name).unwrap_or(0);
                sizes.insert(name, size);
            }
        }
        Ok(sizes)
    }

    /// Takes the exclusive lock, blocking until no store is creating or linking a layer. Stores wait for as long
    /// as the returned file is open.
    ///
    /// # Errors
    /// Fails if the lock file cannot be opened.
    pub fn lock_all(&self) -> io::Result<File> {
        let file = open_lock(&self.dir.join("lock"))?;
        file.lock()?;
        Ok(file)
    }

    /// Takes layers out of use. Returns their directories and those of interrupted pulls, for the caller to delete.
    /// The caller holds [`lock_all`](Self::lock_all), and has found no symlink to these layers in any store.
    ///
    /// # Errors
    /// Fails if a layer cannot be renamed.
    pub fn discard<'a>(&self, layers: impl IntoIterator<Item = &'a str>) -> io::Result<Vec<PathBuf>> {
        for name in layers.into_iter().filter(|name| is_layer(name)) {
            fs::rename(self.dir.join(name), self.temp_path("garbage"))?;
        }
        File::open(&self.dir)?.sync_all()?;

        let names = self.names()?;
        for layer in names.iter().filter_map(|name| name.strip_suffix(".lock")) {
            if is_layer(layer) && !self.has(layer) {
                fs::remove_file(self.lock_path(layer))?;
            }
        }
        Ok(names.iter().filter(|name| is_scratch_dir(name)).map(|name| self.dir.join(name)).collect())
    }

    /// Returns the shared layers of the store in `store_dir`, if it uses any.
    pub(super) fn of_store(store_dir: &Path) -> Option<Self> {
        let dir = store_dir.join(Self::DIR_NAME);
        if dir.is_dir() { Some(Self::new(dir)) } else { None }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.dir.join(name).is_dir()
    }

    pub(super) fn temp_path(&self, purpose: &str) -> PathBuf {
        self.dir.join(scratch_name(purpose))
    }

    /// Waits until this store may create the layer `name` or link to it.
    pub(super) async fn lock(&self, name: &str) -> io::Result<LayerLock> {
        let directory = acquire(&self.dir.join("lock"), File::try_lock_shared).await?;
        let layer = acquire(&self.lock_path(name), File::try_lock).await?;
        Ok(LayerLock { _layer: layer, _directory: directory })
    }

    /// Moves an extracted layer from a [`temp_path`](Self::temp_path) into place.
    pub(super) fn commit(&self, extracted: &Path, name: &str, bytes: u64) -> io::Result<()> {
        let target = self.dir.join(name);
        fs::write(self.lock_path(name), bytes.to_string())?;
        fs::rename(extracted, &target)?;
        files::sync_parent(&target)
    }

    /// Creates the symlink in a store's `layers/`. It is relative, so that it also works in an idmapped mount.
    pub(super) fn link(link: &Path, name: &str) -> io::Result<()> {
        if link.is_symlink() {
            return Ok(());
        }
        symlink(Path::new("..").join(Self::DIR_NAME).join(name), link)?;
        files::sync_parent(link)
    }

    fn lock_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.lock"))
    }

    /// Returns the size in a layer's lock file, or `None` if the file is missing or holds no number.
    fn recorded_size(&self, name: &str) -> Option<u64> {
        let text = fs::read_to_string(self.lock_path(name)).ok()?;
        text.parse().ok()
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}

fn open_lock(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

/// Waits for a file lock by polling, because a thread that waits for the lock could not be cancelled.
async fn acquire(path: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> io::Result<File> {
    let file = open_lock(path)?;
    loop {
        match try_lock(&file) {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_POLL_INTERVAL).await,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}
