//! Restores a backup in two steps: it is staged and verified, and only then moved into the data directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_store::{Config, EmbeddedStore, Revision, SnapshotCheck, Store, StoreExt};

use super::manifest::SNAPSHOT_FILE;
use super::revision::revision_bump;
use super::staging_dir::{StagingDir, StagingKind};
use super::write::SETTINGS_FILES;
use super::{Error, Manifest, Result, archive, encryption};

/// The directory of the embedded store, into which every backup is restored.
const STORE_DIR: &str = "store";
/// The directory of the RocksDB store, which the restored store replaces too.
const ROCKSDB_DIR: &str = "rocksdb";
const PKI_DIR: &str = "pki";
/// The settings file with the cluster's CIDRs.
const RANGES_FILE: &str = "ranges.json";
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
    /// Returns [`Error::Refused`] if the file is truncated, corrupt, not a cluster's backup or from a newer release,
    /// and [`Error::Key`] if no identity decrypts it.
    pub async fn stage(file: &Path, data_dir: &Path, config: &RestoreConfig) -> Result<Self> {
        let staged = StagingDir::create(data_dir, StagingKind::RESTORE).map_err(Error::io_at(data_dir))?;
        let source = file.to_owned();
        let dest_dir = staged.path().to_owned();
        let identity = config.identity.clone();
        let manifest = run_blocking(file, move || unpack(&source, identity.as_deref(), &dest_dir)).await?;
        if let Some(Manifest { namespace: Some(name), .. }) = &manifest {
            let why = format!("holds only the deleted namespace {name}: restore it with --namespace {name}");
            return Err(Error::refused(file, why));
        }

        // A file without a manifest is itself the snapshot.
        let snapshot = if manifest.is_some() { staged.path().join(SNAPSHOT_FILE) } else { file.to_owned() };
        let store_dir = staged.path().join(STORE_DIR);
        match EmbeddedStore::restore(&store_dir, snapshot, SnapshotCheck::Required).await {
            Ok(_) => {}
            Err(kube_store::Error::Corrupt { what }) => {
                let why = format!("is neither a backup nor a whole etcd snapshot: {what}");
                return Err(Error::refused(file, why));
            }
            Err(error) => return Err(error.into()),
        }

        let store = EmbeddedStore::open(store_dir, Config::default()).await?;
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
        for name in names {
            let entry = self.data_dir.join(name);
            if entry.exists() {
                let replaced = self.ensure_replaced_dir()?;
                move_durably(&entry, &replaced.join(name))?;
            }
        }
        Ok(())
    }

    /// Returns the directory for the old data, and creates it at the first call.
    fn ensure_replaced_dir(&mut self) -> Result<PathBuf> {
        if let Some(replaced) = &self.replaced {
            return Ok(replaced.clone());
        }

        let prefix = format!("replaced-{}-", self.now.strftime("%Y%m%dT%H%M%SZ"));
        let created = tempfile::Builder::new().prefix(&prefix).tempdir_in(&self.data_dir);
        let replaced = created.map_err(Error::io_at(&self.data_dir))?.keep();
        self.replaced = Some(replaced.clone());
        Ok(replaced)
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
        let mut new = self.staged_settings();
        new.push(STORE_DIR);

        let mut outdated = outdated.to_vec();
        outdated.push(ROCKSDB_DIR);
        self.install_entries(&new, &outdated)
    }

    /// Like [`install`](Self::install), but moves no store in or out. It is for a caller that has copied the
    /// staged objects to another store.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if a file cannot be moved.
    pub fn install_without_store(self) -> Result<Option<PathBuf>> {
        let new = self.staged_settings();
        self.install_entries(&new, &[])
    }

    /// Returns the names of the settings files and of the PKI, as far as the staging directory has them.
    fn staged_settings(&self) -> Vec<&'static str> {
        SETTINGS_FILES.into_iter().chain([PKI_DIR]).filter(|name| self.dir().join(name).exists()).collect()
    }

    /// Moves the staged entries `new` in, in order, after it has set aside `outdated` and those that they replace.
    fn install_entries(mut self, new: &[&str], outdated: &[&str]) -> Result<Option<PathBuf>> {
        // In reverse order, the store is the first to move out and the last to move in.
        let mut old: Vec<&str> = new.iter().rev().copied().collect();
        old.extend_from_slice(outdated);
        // The old CIDRs go even if the backup has no such file. They are then read from the restored store.
        old.push(RANGES_FILE);
        self.set_aside(&old)?;

        for name in new {
            move_durably(&self.dir().join(name), &self.data_dir.join(name))?;
        }
        Ok(self.replaced)
    }
}

/// Unpacks a backup into `dest_dir`. Returns `None` for any other file, which may be an etcd snapshot.
pub(super) fn unpack(file: &Path, identity: Option<&Path>, dest_dir: &Path) -> Result<Option<Manifest>> {
    let identities = match identity {
        Some(identity) => encryption::read_identities(identity)?,
        None => Vec::new(),
    };
    if !archive::is_backup(file)? {
        return Ok(None);
    }
    archive::unpack(file, &identities, Some(dest_dir)).map(Some)
}

/// Moves a file or directory durably. A directory that is a mount point or a symlink stays in place, and only
/// its contents move, except for the file system's own `lost+found`.
fn move_durably(from: &Path, to: &Path) -> Result<()> {
    let dir = to.parent().unwrap_or(to);
    fs::create_dir_all(dir).map_err(Error::io_at(dir))?;

    // A rename fails for a mount point, and between file systems.
    let keeps_dirs = (from.is_dir() && from.is_symlink()) || to.is_dir();
    let is_renamed = if keeps_dirs { false } else { fs::rename(from, to).is_ok() };
    if !is_renamed {
        move_contents(from, to)?;
    }

    File::open(dir).and_then(|dir| dir.sync_all()).map_err(Error::io_at(dir))
}

/// Copies and deletes a file, or moves a directory's entries one by one.
fn move_contents(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()).map_err(Error::io_at(to))?;
        return fs::remove_file(from).map_err(Error::io_at(from));
    }

    fs::create_dir_all(to).map_err(Error::io_at(to))?;
    for entry in from.read_dir().map_err(Error::io_at(from))? {
        let name = entry.map_err(Error::io_at(from))?.file_name();
        if name != "lost+found" {
            move_durably(&from.join(&name), &to.join(&name))?;
        }
    }
    Ok(())
}

pub(super) async fn run_blocking<T: Send + 'static>(
    file: &Path,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::io_at(file)(error.into()))?
}

/// Returns the store's revision, or `None` if it holds no cluster.
async fn cluster_revision(store: &EmbeddedStore) -> Result<Option<Revision>> {
    let mut has_cluster = false;
    for key in DEFAULT_NAMESPACE_KEYS {
        has_cluster |= store.get(key).await?.is_some();
    }

    let revision = store.status().await?.revision;
    Ok(has_cluster.then_some(revision))
}
