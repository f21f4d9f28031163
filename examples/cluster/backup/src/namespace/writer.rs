//! Writes and expires the files of kept namespaces, and retries the writes that fail.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, ObjectReference};
use kube::Resource;
use kube::api::ObjectMeta;
use kube_ctrl_informer::events::{EventRecord, Recorder, Severity};
use kube_shared_base::bounded;
use kube_store::snapshot;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc};

use super::NamespaceKeeper;
use super::capture::NamespaceCopy;
use super::disk_space::DiskSpace;
use super::kept;
use super::stored_objects::{ARCHIVED_KEYS, MAX_KEY_FILE_BYTES};
use crate::internal::PartialFile;
use crate::restore::run_blocking;
use crate::{Backup, Error, Result};

const COMPONENT: &str = "namespace-keeper";
/// The retries take about an hour.
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_max_delay(Duration::from_mins(1)).with_max_times(65);
/// The least memory that a waiting copy counts, which bounds their number.
const MIN_RETRY_BYTES: u64 = 64 << 10;
/// A snapshot with half-empty pages and its archive together take up to this many times the size of the objects.
const DISK_FACTOR: u64 = 3;

/// The deletion of a namespace.
#[derive(Clone, Debug)]
pub(super) struct Deletion {
    pub(super) namespace: String,
    pub(super) reference: ObjectReference,
    pub(super) began: Timestamp,
    pub(super) file_name: String,
}

/// A copy whose write has failed.
pub(super) struct Retry {
    deletion: Deletion,
    copy: NamespaceCopy,
    _memory: OwnedSemaphorePermit,
}

pub(super) struct FileWriter<'a> {
    keeper: &'a NamespaceKeeper,
    events: Recorder,
    retries: mpsc::UnboundedSender<Retry>,
    /// The memory of the copies that wait for a retry, with a permit for each KiB.
    retry_memory: Arc<Semaphore>,
    /// Writes take turns, so that two do not count on the same free space.
    write_lock: Mutex<()>,
}

impl<'a> FileWriter<'a> {
    /// Returns the writer, and the argument of [`Self::run_retries`].
    pub(super) fn new(
        keeper: &'a NamespaceKeeper,
        events: Recorder,
    ) -> (Self, mpsc::UnboundedReceiver<Retry>) {
        let (retries, receiver) = mpsc::unbounded_channel();
        let retry_memory = Arc::new(Semaphore::new(kibibytes(keeper.max_namespace_bytes) as usize));
        (Self { keeper, events, retries, retry_memory, write_lock: Mutex::new(()) }, receiver)
    }

    /// Makes one attempt to write a file, and leaves further ones to [`Self::run_retries`].
    pub(super) async fn keep(&self, deletion: Deletion, copy: NamespaceCopy) {
        let Err(error) = self.attempt(&deletion, &copy).await else { return };

        let permits = kibibytes(copy.bytes.max(MIN_RETRY_BYTES));
        if is_retryable(&error)
            && let Ok(memory) = Arc::clone(&self.retry_memory).try_acquire_many_owned(permits)
        {
            self.warn_not_kept(&deletion, &error, "trying again for an hour");
            // The receiver lives as long as the writer.
            let _ = self.retries.send(Retry { deletion, copy, _memory: memory });
        } else {
            self.report_failure(&deletion, &error);
        }
    }

    pub(super) async fn run_retries(&self, mut receiver: mpsc::UnboundedReceiver<Retry>) {
        let retries = futures::stream::poll_fn(|context| receiver.poll_recv(context));
        retries.for_each_concurrent(None, |retry| self.retry(retry)).await;
    }

    /// Deletes the files that are too old, or beyond the limits for all together.
    pub(super) async fn expire(&self) {
        let dir = self.keeper.backup_dir.clone();
        let now = self.keeper.clock.now();

        match run_blocking(&self.keeper.backup_dir, move || kept::expire(&dir, now)).await {
            Ok(evicted) => {
                for file in evicted {
                    self.report_eviction(&file.name);
                }
            }
            Err(error) => tracing::warn!(%error, "failed to list the kept namespaces, so none expires"),
        }
    }

    pub(super) async fn has_file(&self, deletion: &Deletion) -> bool {
        let plain = self.keeper.backup_dir.join(kept::DIRECTORY).join(&deletion.file_name);
        let exists = move || Ok(plain.exists() || plain.with_added_extension("age").exists());
        run_blocking(&self.keeper.backup_dir, exists).await.unwrap_or(false)
    }

    pub(super) fn report_failure(&self, deletion: &Deletion, cause: &dyn std::error::Error) {
        self.warn_not_kept(deletion, cause, "restoring it here needs a backup");
    }

    async fn retry(&self, retry: Retry) {
        let Retry { deletion, copy, .. } = &retry;
        let outcome = (|| self.attempt(deletion, copy)).retry(BACKOFF).when(is_retryable).await;
        if let Err(error) = outcome {
            return self.report_failure(deletion, &error);
        }

        let message = format!(
            "kept the objects of the deleted namespace {} on {}",
            deletion.namespace, self.keeper.node
        );
        self.record(deletion.reference.clone(), Severity::Normal, "NamespaceKept", message);
    }

    async fn attempt(&self, deletion: &Deletion, copy: &NamespaceCopy) -> Result<()> {
        let _turn = self.write_lock.lock().await;
        self.expire().await;

        let file = self.write(deletion, copy).await?;
        let name = &deletion.namespace;
        tracing::info!(file = %file.display(), "keeping the objects of the deleted namespace {name} for three days");

        // The new file counts too, now that its size is known.
        self.expire().await;
        Ok(())
    }

    async fn write(&self, deletion: &Deletion, copy: &NamespaceCopy) -> Result<PathBuf> {
        let NamespaceKeeper { data_dir, backup_dir, .. } = self.keeper;
        let keeper = self.keeper.clone();
        let bytes = copy.bytes.saturating_mul(DISK_FACTOR);
        let partial = run_blocking(data_dir, move || prepare(&keeper, bytes)).await?;

        let file = partial.as_file().try_clone().map_err(Error::io_at(partial.path()))?;
        snapshot::save_current(&*copy.store, file).await.map_err(|error| match error {
            // The store's own text would claim that the cluster's writes have stopped.
            kube_store::Error::Storage(cause) => Error::io_at(data_dir)(io::Error::other(cause)),
            error => error.into(),
        })?;

        let keeper = self.keeper.clone();
        let deletion = deletion.clone();
        run_blocking(backup_dir, move || write_archive(&keeper, &deletion, &partial)).await
    }

    fn warn_not_kept(&self, deletion: &Deletion, cause: &dyn std::error::Error, consequence: &str) {
        let name = &deletion.namespace;
        let node = &self.keeper.node;
        let message = format!(
            "failed to keep the objects of the deleted namespace {name} on {node}: {cause}; {consequence}"
        );
        tracing::warn!("{message}");
        self.record(deletion.reference.clone(), Severity::Warning, "NamespaceNotKept", message);
    }

    fn report_eviction(&self, name: &str) {
        let node = &self.keeper.node;
        let message = format!(
            "evicted the objects of the deleted namespace {name} from {node}, since the kept namespaces exceed their \
             limit; restoring it here needs a backup"
        );
        tracing::warn!("{message}");

        let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
        let about = Namespace { metadata, ..Namespace::default() }.object_ref(&());
        self.record(about, Severity::Warning, "KeptNamespaceEvicted", message);
    }

    fn record(&self, about: ObjectReference, severity: Severity, reason: &'static str, message: String) {
        let mut event = EventRecord::new(COMPONENT, about, severity, reason, message);
        event.instance = self.keeper.node.clone().into();
        self.events.record(event);
    }
}

/// Checks that both directories have room for `bytes`, and creates the file for the snapshot.
fn prepare(keeper: &NamespaceKeeper, bytes: u64) -> Result<PartialFile> {
    let kept_dir = keeper.backup_dir.join(kept::DIRECTORY);
    DirBuilder::new().recursive(true).mode(0o700).create(&kept_dir).map_err(Error::io_at(&kept_dir))?;

    // No file is evicted to free space, or a tenant who fills the disk would evict all others' files.
    for dir in [&keeper.data_dir, &kept_dir] {
        DiskSpace::of(dir)?.check_room(bytes).map_err(Error::io_at(dir))?;
    }
    PartialFile::create(&keeper.data_dir).map_err(Error::io_at(&keeper.data_dir))
}

fn write_archive(keeper: &NamespaceKeeper, deletion: &Deletion, snapshot: &PartialFile) -> Result<PathBuf> {
    let suffix = if keeper.recipients.is_empty() { "" } else { ".age" };
    let path = keeper.backup_dir.join(kept::DIRECTORY).join(format!("{}{suffix}", deletion.file_name));

    let mut backup = Backup::new(&keeper.data_dir, &keeper.node, deletion.began);
    backup.recipients.clone_from(&keeper.recipients);
    match backup.write_archive(Some(&deletion.namespace), &key_files(keeper)?, snapshot.path(), &path) {
        Ok(_) => Ok(path),
        // Another node that shares the directory was faster.
        Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists => Ok(path),
        Err(error) => Err(error),
    }
}

/// Returns the EncryptionConfiguration by its name in the archive.
fn key_files(keeper: &NamespaceKeeper) -> Result<BTreeMap<String, Vec<u8>>> {
    // Keys that a user stores apart from the data must not appear in the clear beside it.
    let path = &keeper.encryption_config;
    if !path.starts_with(&keeper.data_dir) && keeper.recipients.is_empty() {
        return Ok(BTreeMap::new());
    }

    match bounded::read_regular(path, MAX_KEY_FILE_BYTES) {
        Ok(text) => Ok(BTreeMap::from([(ARCHIVED_KEYS.to_owned(), text)])),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(Error::io_at(path)(error)),
    }
}

/// Whether the disk may be the cause. Encryption reports a failure to write its header as [`Error::Key`], and a file
/// that does not read back is [`Error::Refused`].
fn is_retryable(error: &Error) -> bool {
    matches!(error, Error::Io { .. } | Error::Key(_) | Error::Refused { .. })
}

fn kibibytes(bytes: u64) -> u32 {
    u32::try_from(bytes >> 10).unwrap_or(u32::MAX)
}
