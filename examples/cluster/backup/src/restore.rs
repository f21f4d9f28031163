use std::fs::{self, File};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_store::{Config, EmbeddedStore, Revision, SnapshotCheck, Store, StoreExt};

use super::manifest::SNAPSHOT_FILE;
use super::revision::revision_bump;
use super::staging_dir::{StagingDir, StagingKind};
use super::write::SETTINGS_FILES;
use super::{Error, Manifest, Result, archive, encryption};

const STORE_DIR: &str = "store";
/// The key of the `default` namespace, in this API server's key layout and in upstream's, which it also
/// reads. Every cluster's store has one of the two.
const DEFAULT_NAMESPACE_KEYS: [&str; 2] =
    ["/registry/core/namespaces/default", "/registry/namespaces/default"];

/// Options for restoring a backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RestoreConfig {
    /// The current time. The store's revision is raised to this time in Unix microseconds, so that it exceeds
    /// every revision that a client has seen, even after an earlier restore of the same file.
    pub now: Timestamp,
    /// The age identity file that decrypts an encrypted backup. Default: none.
    pub identity: Option<PathBuf>,
}

impl RestoreConfig {
    /// Creates the options for restoring an unencrypted backup.
    pub fn new(now: Timestamp) -> Self {
        Self { now, identity: None }
    }
}

/// A backup that has been unpacked and verified in a staging directory, next to the data that it will
/// replace. Dropping the value removes the staging directory.
#[derive(Debug)]
pub struct Restore {
    staged: StagingDir,
    data_dir: PathBuf,
    manifest: Option<Manifest>,
    revision: Revision,
    now: Timestamp,
    /// The `replaced-TIME` directory for the old data, created when the first entry is moved.
    replaced: Option<PathBuf>,
}

impl Restore {
    /// Unpacks a backup or an etcd snapshot into a staging directory inside the existing `data_dir`, and
    /// opens the restored store.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the file is truncated, corrupt, not a backup or from a newer release,
    /// and [`Error::Key`] if no identity decrypts it.
    pub async fn stage(file: &Path, data_dir: &Path, config: &RestoreConfig) -> Result<Self> {
        let staged = StagingDir::create(data_dir, StagingKind::RESTORE).map_err(Error::io_at(data_dir))?;
        let source = file.to_owned();
        let dest_dir = staged.path().to_owned();
        let identity = config.identity.clone();
        let manifest = run_blocking(file, move || unpack(&source, identity.as_deref(), &dest_dir)).await?;
        let snapshot = if manifest.is_some() { staged.path().join(SNAPSHOT_FILE) } else { file.to_owned() };
        let store = staged.path().join(STORE_DIR);
        EmbeddedStore::restore(&store, snapshot, SnapshotCheck::Required).await.map_err(
            |error| match error {
                kube_store::Error::Corrupt { what } => {
                    Error::refused(file, format!("is neither a backup nor a whole etcd snapshot: {what}"))
                }
                error => error.into(),
            },
        )?;

        let store = EmbeddedStore::open(store, Config::default()).await?;
        let Some(current) = cluster_revision(&store).await? else {
            return Err(Error::refused(file, "holds no Kubernetes cluster below /registry"));
        };
        let revision = current.saturating_add_unsigned(revision_bump(current, config.now));
        store.maintenance().expect("an embedded store has maintenance").raise_revision(revision).await?;

        Ok(Self {
            staged,
            data_dir: data_dir.to_owned(),
            manifest,
            revision,
            now: config.now,
            replaced: None,
        })
    }

    /// Removes the staging directories that killed restores left in `data_dir`, as [`Restore::stage`] also
    /// does. Performs blocking I/O.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if `data_dir` cannot be cleaned up.
    pub fn remove_abandoned(data_dir: &Path) -> Result<()> {
        StagingDir::remove_abandoned(data_dir, StagingKind::RESTORE).map_err(Error::io_at(data_dir))
    }

    /// Returns the staging directory, which is laid out like a data directory. Settings written there are
    /// installed with the backup.
    pub fn dir(&self) -> &Path {
        self.staged.path()
    }

    /// Returns the backup's manifest, or `None` for an etcd snapshot, which contains only the store.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// Returns the initial revision of the restored store.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Moves the named entries of the data directory, in order, to the directory in which
    /// [`install`](Self::install) keeps the old data. Skips missing entries. Dropping this value does not
    /// move them back. Performs blocking I/O.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if an entry cannot be moved.
    pub fn set_aside(&mut self, names: &[&str]) -> Result<()> {
        let dir = &self.data_dir;
        for name in names.iter().filter(|name| dir.join(name).exists()) {
            let replaced = match self.replaced.take() {
                Some(replaced) => replaced,
                None => {
                    let prefix = format!("replaced-{}-", self.now.strftime("%Y%m%dT%H%M%SZ"));
                    tempfile::Builder::new()
                        .prefix(&prefix)
                        .tempdir_in(dir)
                        .map_err(Error::io_at(dir))?
                        .keep()
                }
            };
            move_durably(&dir.join(name), &self.replaced.insert(replaced).join(name))?;
        }
        Ok(())
    }

    /// Installs the staged data into the data directory, which must not be in use. Replaced entries and those
    /// named in `outdated` move to a new `replaced-TIME` directory, which is returned unless nothing was
    /// moved. Performs blocking I/O.
    ///
    /// The old store is moved out first and the new store is moved in last, so an interrupted restore leaves
    /// no store rather than a store with the wrong PKI.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if a file cannot be moved. The restore can then be retried.
    pub fn install(self, outdated: &[&str]) -> Result<Option<PathBuf>> {
        self.install_entries(Some(STORE_DIR), &[outdated, &["rocksdb"]].concat())
    }

    /// Like [`install`](Self::install), but moves no store in or out. It is for a caller that has copied the
    /// staged objects to another store.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if a file cannot be moved.
    pub fn install_without_store(self) -> Result<Option<PathBuf>> {
        self.install_entries(None, &[])
    }

    fn install_entries(mut self, store: Option<&str>, outdated: &[&str]) -> Result<Option<PathBuf>> {
        let others = SETTINGS_FILES.into_iter().chain(["pki"]).filter(|name| self.dir().join(name).exists());
        let new: Vec<&str> = others.chain(store).collect();
        // If the backup has no `ranges.json`, the CIDRs are read from the restored store.
        let old = new.iter().rev().chain(outdated).chain(&["ranges.json"]);
        self.set_aside(&Vec::from_iter(old.copied()))?;
        new.iter().try_for_each(|name| move_durably(&self.dir().join(name), &self.data_dir.join(name)))?;
        Ok(self.replaced)
    }
}

fn unpack(file: &Path, identity: Option<&Path>, dest_dir: &Path) -> Result<Option<Manifest>> {
    let identities = identity.map(encryption::read_identities).transpose()?.unwrap_or_default();
    archive::is_backup(file)?.then(|| archive::unpack(file, &identities, Some(dest_dir))).transpose()
}

/// Moves a file or directory durably. A directory that is a mount point or a symlink stays in place, and only
/// its contents move, except for the file system's own `lost+found`.
fn move_durably(from: &Path, to: &Path) -> Result<()> {
    let io_error = Error::io_at(from);
    let dir = to.parent().unwrap_or(to);
    fs::create_dir_all(dir).map_err(Error::io_at(dir))?;
    if (from.is_dir() && from.is_symlink()) || to.is_dir() || fs::rename(from, to).is_err() {
        if from.is_dir() {
            fs::create_dir_all(to).map_err(Error::io_at(to))?;
            for entry in from.read_dir().map_err(io_error)? {
                let name = entry.map_err(io_error)?.file_name();
                if name != "lost+found" {
                    move_durably(&from.join(&name), &to.join(&name))?;
                }
            }
        } else {
            fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()).map_err(Error::io_at(to))?;
            fs::remove_file(from).map_err(io_error)?;
        }
    }
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(Error::io_at(dir))
}

async fn run_blocking<T: Send + 'static>(
    file: &Path,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::io_at(file)(error.into()))?
}

/// Returns the store's revision, or `None` if it holds no cluster.
async fn cluster_revision(store: &EmbeddedStore) -> Result<Option<Revision>> {
    let namespace =
        store.get(DEFAULT_NAMESPACE_KEYS[0]).await?.or(store.get(DEFAULT_NAMESPACE_KEYS[1]).await?);
    Ok(namespace.and(Some(store.status().await?.revision)))
}
