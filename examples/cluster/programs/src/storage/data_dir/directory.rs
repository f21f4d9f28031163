//! Checks and claims a data directory.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_store::internal::Format;

use super::listing::{Listing, generated_names, lockout_error, names};
use super::{DataDirRecord, Origin, layout};
use crate::failure;
use crate::failure::about;
use crate::storage::dir_lock::StateDir;
use crate::storage::private_dir::{is_accessible_to_others, restrict};

/// A data directory as a command found it, before the command changed anything.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    entries: Vec<String>,
    /// The content, if no release has used the directory yet.
    unclaimed: Option<Listing>,
}

impl DataDir {
    /// Examines a directory, which need not exist. Changes nothing.
    pub fn inspect(path: &Path) -> Result<Self, Failure> {
        if let Err(error) = path.read_dir()
            && error.kind() != ErrorKind::NotFound
        {
            return Err(about(path.display(), &error).into());
        }

        let is_ours = DataDirRecord::read(path).is_some() || is_from_earlier_release(path);
        let unclaimed = if is_ours { None } else { Some(Listing::read(path)) };
        Ok(Self { path: path.to_owned(), entries: names(path), unclaimed })
    }

    /// Whether the directory has a record, or files that only an earlier release can have written.
    pub fn is_ours(&self) -> bool {
        self.unclaimed.is_none()
    }

    /// Fails unless the directory [is ours](Self::is_ours).
    pub fn require_ours(&self) -> Result<(), Failure> {
        if self.is_ours() {
            return Ok(());
        }
        let path = self.path.display();
        let cause = format!("{path} is not the data directory of a cluster; nothing was changed");
        Err(failure::ErrorKind::Refused.because(cause))
    }

    /// Fails if a first start would endanger foreign files, or lock other users out of them.
    pub fn check(&self) -> Result<(), Failure> {
        let Some(listing) = &self.unclaimed else { return Ok(()) };
        if let Some(other) = listing.collision(&self.path) {
            return Err(failure::ErrorKind::Refused.because(format!(
                "{} contains an unrelated file ({other}) where the cluster keeps its own; nothing was changed: use a \
                 dedicated directory, such as a new one below it",
                self.path.display()
            )));
        }

        match listing.unrelated(&self.path).first() {
            Some(other) if is_accessible_to_others(&self.path) => Err(lockout_error(&self.path, other)),
            _ => Ok(()),
        }
    }

    /// Creates the directory or makes it private, if the [check](Self::check) passes.
    pub fn make_private(&self) -> Result<(), Failure> {
        self.check()?;
        restrict(&self.path)
    }

    /// Checks, locks and claims the directory for a start.
    pub fn open(&self) -> Result<StateDir, Failure> {
        self.make_private()?;
        let lock = StateDir::lock(&self.path)?;
        self.claim()?;
        Ok(lock)
    }

    /// Writes the record, or updates its path. A directory that is ours already does without that on a full disk.
    pub fn claim(&self) -> Result<(), Failure> {
        let stored = DataDirRecord::read(&self.path);
        let mut record = stored.clone().unwrap_or_else(|| self.new_record());
        record.set_path(&self.path)?;
        if stored.as_ref() == Some(&record) {
            return Ok(());
        }

        match record.write(&self.path) {
            Err(error) if self.is_ours() && is_disk_full(&error) => {
                tracing::warn!(%error, "failed to write the data directory's record");
                Ok(())
            }
            written => written,
        }
    }

    /// Records the cluster's entries that have appeared since the inspection. Without that, they are still
    /// recognized by their format.
    pub fn record_created(&self) {
        let mut created = names(&self.path);
        created.retain(|name| layout::is_file_name(name) || layout::PRIVATE_DIRS.contains(&name.as_str()));
        created.retain(|name| !self.entries.contains(name));

        if let Err(error) = DataDirRecord::update(&self.path, |record| record.created.extend(created)) {
            tracing::debug!(%error, "failed to record the created entries");
        }
    }

    fn new_record(&self) -> DataDirRecord {
        let mut record = DataDirRecord { id: uuid::Uuid::new_v4().to_string(), ..DataDirRecord::default() };

        // Before the first start, whatever looks like the cluster's was provided by the user.
        if let Some(listing) = &self.unclaimed {
            let found = listing.generated.iter().chain(&listing.dirs);
            record.preexisting = found.filter(|path| *path != layout::LOCK_FILE).cloned().collect();
            record.history.origin = Origin::Creation;
        }
        record
    }
}

/// Whether a write failed for lack of space.
pub fn is_disk_full(error: &Failure) -> bool {
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

fn is_from_earlier_release(dir: &Path) -> bool {
    layout::IDENTIFYING_FILES.into_iter().any(|name| layout::has_own_format(dir, name))
        || has_ca_and_store(dir, "store", Format::Log)
        || has_ca_and_store(dir, "rocksdb", Format::RocksDb)
        || (layout::has_own_format(dir, layout::LOCK_FILE) && has_left_cluster(dir))
        || has_used_certificates(dir)
}

fn has_ca_and_store(dir: &Path, store_dir: &str, format: Format) -> bool {
    dir.join("pki/ca.crt").exists()
        && Format::found_in(&dir.join(store_dir)).is_ok_and(|formats| formats.contains(&format))
}

/// Recognizes a directory of the first release that has neither a store nor images. Certificates alone prove
/// nothing, because a user may provide them.
fn has_used_certificates(dir: &Path) -> bool {
    let certificates = ["pki/ca.crt", "pki/admin.crt", "pki/apiserver-kubelet-client.crt"];
    let has_pods = || ["logs", "kubelet/pods"].iter().any(|name| !generated_names(dir, name).is_empty());

    certificates.iter().all(|file| dir.join(file).is_file())
        && (layout::is_own_kubeconfig(dir, "admin.kubeconfig") || has_pods())
}

/// Recognizes the little that `cluster leave` leaves behind.
fn has_left_cluster(dir: &Path) -> bool {
    let listing = Listing::read(dir);
    let has_data_aside = listing.generated.iter().any(|path| path.starts_with("left-"));

    // A lock and a kubelet's directory count only without other files, because `/var/lib` may have both.
    has_data_aside || (dir.join("kubelet").is_dir() && listing.unrelated(dir).is_empty())
}
