use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fs, io};

use jiff::Timestamp;
use kube_store::engine::LogEngine;
use kube_store::{Config, EmbeddedStore, Revision, SnapshotCheck, StoreExt, snapshot};
use tempfile::TempDir;

use super::manifest::SNAPSHOT;
use super::write::SETTINGS;
use super::{Error, Manifest, Result, archive, encryption};

const STORE: &str = "store";
/// How the names of staging directories begin.
const STAGING: &str = ".restore-";
/// Every store of a cluster has one of them: in this API server's layout, or in a stock one's, which it reads too.
const KEYS: [&str; 2] = ["/registry/core/namespaces/default", "/registry/namespaces/default"];

/// How to restore.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RestoreConfig {
    /// The present. The store's revision is raised by its milliseconds since 1970, so that it exceeds every revision that a client
    /// has seen, also after an earlier restore of the same file.
    pub now: Timestamp,
    /// An age identity file, for an encrypted backup. Default: none.
    pub identity: Option<PathBuf>,
}

impl RestoreConfig {
    /// For a file that is not encrypted.
    pub fn new(now: Timestamp) -> Self {
        Self { now, identity: None }
    }
}

/// A backup that is unpacked and verified beside the data that it is to replace. Dropping it leaves no trace.
#[derive(Debug)]
pub struct Restore {
    staged: TempDir,
    /// Locked, which tells the directory from that of a killed restore.
    _lock: File,
    data_dir: PathBuf,
    manifest: Option<Manifest>,
    revision: Revision,
    now: Timestamp,
    /// The directory `replaced-TIME`, once something has moved there.
    replaced: Option<PathBuf>,
}

impl Restore {
    /// Unpacks a backup, or an etcd snapshot of a cluster's store, within the existing `data_dir`, and opens the store in it.
    ///
    /// # Errors
    /// [`Error::Refused`] for a truncated, damaged, foreign or newer file; [`Error::Key`] without the right identity.
    pub async fn stage(file: &Path, data_dir: &Path, config: &RestoreConfig) -> Result<Self> {
        let (staged, _lock) = staging_dir(data_dir).map_err(Error::at(data_dir))?;
        let (from, into, identity) = (file.to_owned(), staged.path().to_owned(), config.identity.clone());
        let manifest = blocking(file, move || unpack(&from, identity.as_deref(), &into)).await?;
        let snapshot = if manifest.is_some() { staged.path().join(SNAPSHOT) } else { file.to_owned() };
        let store = staged.path().join(STORE);
        EmbeddedStore::restore(&store, snapshot, SnapshotCheck::Required).await.map_err(
            |error| match error {
                kube_store::Error::Corrupt { what } => {
                    Error::refused(file, format!("is neither a backup nor a whole etcd snapshot: {what}"))
                }
                error => error.into(),
            },
        )?;
        if !has_cluster(&store).await? {
            return Err(Error::refused(file, "holds no Kubernetes cluster below /registry"));
        }
        let by = config.now.as_millisecond().unsigned_abs();
        let bump = move || {
            Ok(snapshot::bump_revision(&mut LogEngine::open(&store).map_err(Error::at(&store))?, by)?)
        };
        let revision = blocking(file, bump).await?;
        Ok(Self {
            staged,
            _lock,
            data_dir: data_dir.to_owned(),
            manifest,
            revision,
            now: config.now,
            replaced: None,
        })
    }

    /// Removes what killed restores have left in `data_dir`, as [`Restore::stage`] does. Blocks.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn remove_abandoned(data_dir: &Path) -> Result<()> {
        lock_and_sweep(data_dir).map(drop).map_err(Error::at(data_dir))
    }

    /// The staged data, laid out like a data directory. Settings that are written there are installed with it.
    pub fn dir(&self) -> &Path {
        self.staged.path()
    }

    /// What the backup says of itself; `None` for an etcd snapshot, which has only the store.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// The revision at which the restored store begins.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Moves those of these entries of the data directory that exist to where [`install`](Self::install) keeps the old data, in
    /// order. They stay there also if this value is dropped. Blocks.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn set_aside(&mut self, names: &[&str]) -> Result<()> {
        let dir = &self.data_dir;
        for name in names.iter().filter(|name| dir.join(name).exists()) {
            let replaced = match self.replaced.take() {
                Some(replaced) => replaced,
                None => {
                    let prefix = format!("replaced-{}-", self.now.strftime("%Y%m%dT%H%M%SZ"));
                    tempfile::Builder::new().prefix(&prefix).tempdir_in(dir).map_err(Error::at(dir))?.keep()
                }
            };
            relocate(&dir.join(name), &self.replaced.insert(replaced).join(name))?;
        }
        Ok(())
    }

    /// Replaces the data, which nothing may be using. What it replaces, and the entries of the data directory named in `outdated`,
    /// move into a new folder `replaced-TIME`, which is returned unless it would be empty. Blocks.
    ///
    /// The store goes first and comes last, so that an interrupted restore leaves no store rather than one with another's PKI.
    ///
    /// # Errors
    /// [`Error::Io`]; the restore can be repeated.
    pub fn install(mut self, outdated: &[&str]) -> Result<Option<PathBuf>> {
        let others = SETTINGS.into_iter().chain(["pki"]).filter(|name| self.dir().join(name).exists());
        let new: Vec<&str> = others.chain([STORE]).collect();
        // Where the backup has none, the ranges are read from the restored store.
        let old = new.iter().rev().chain(outdated).chain(&["ranges.json", "rocksdb"]);
        self.set_aside(&Vec::from_iter(old.copied()))?;
        new.iter().try_for_each(|name| relocate(&self.dir().join(name), &self.data_dir.join(name)))?;
        Ok(self.replaced)
    }
}

fn staging_dir(data_dir: &Path) -> io::Result<(TempDir, File)> {
    let _others_wait = lock_and_sweep(data_dir)?;
    let staged = tempfile::Builder::new().prefix(STAGING).tempdir_in(data_dir)?;
    let lock = File::open(staged.path())?;
    lock.lock().map(|()| (staged, lock))
}

/// Removes unlocked staging directories. The returned lock keeps other restores from creating one.
fn lock_and_sweep(data_dir: &Path) -> io::Result<File> {
    let lock = File::open(data_dir)?;
    lock.lock()?;
    for entry in data_dir.read_dir()? {
        let entry = entry?;
        let is_staging = entry.file_name().to_string_lossy().starts_with(STAGING) && entry.path().is_dir();
        if is_staging && File::open(entry.path()).is_ok_and(|dir| dir.try_lock().is_ok()) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(lock)
}

fn unpack(file: &Path, identity: Option<&Path>, into: &Path) -> Result<Option<Manifest>> {
    let identities = identity.map(encryption::identities).transpose()?.unwrap_or_default();
    archive::is_one(file)?.then(|| archive::unpack(file, &identities, Some(into))).transpose()
}

/// Moves a file or folder durably. A folder with a disk of its own, by a mount or a link, stays, and only its content moves.
fn relocate(from: &Path, to: &Path) -> Result<()> {
    let (failed, folder) = (Error::at(from), to.parent().unwrap_or(to));
    fs::create_dir_all(folder).map_err(Error::at(folder))?;
    if (from.is_dir() && from.is_symlink()) || to.is_dir() || fs::rename(from, to).is_err() {
        if from.is_dir() {
            fs::create_dir_all(to).map_err(Error::at(to))?;
            for entry in from.read_dir().map_err(failed)? {
                let name = entry.map_err(failed)?.file_name();
                relocate(&from.join(&name), &to.join(&name))?;
            }
        } else {
            fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()).map_err(Error::at(to))?;
            fs::remove_file(from).map_err(failed)?;
        }
    }
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(Error::at(folder))
}

async fn blocking<T: Send + 'static>(
    file: &Path,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::at(file)(error.into()))?
}

async fn has_cluster(store: &Path) -> Result<bool> {
    let store = EmbeddedStore::open(store, Config::default()).await?;
    Ok(store.get(KEYS[0]).await?.or(store.get(KEYS[1]).await?).is_some())
}
