//! Watches for namespaces whose deletion begins, and writes a file for each that had volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Namespace;
use kube::{Client, Resource, ResourceExt};
use kube_ctrl_informer::events::Recorder;
use kube_node::internal::TRASH_RETENTION;
use kube_shared_base::{Clock, Outage};
use kube_store::bytes::Bytes;
use kube_store::tokio_util::sync::CancellationToken;
use kube_store::{EventKind, KeyValue, Revision, Store, WatchRequest};
use tokio::time::sleep;

use super::capture::{CaptureError, capture};
use super::kept;
use super::stored_objects::{ARCHIVED_KEYS, StoredObjects};
use super::stored_resource::{NAMESPACES, object_name};
use super::writer::{Deletion, FileWriter};
use crate::Recipient;

const RETRY_DELAY: Duration = Duration::from_secs(2);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);
/// A namespace is copied in memory, and may take one part in this many of it.
const MEMORY_DIVISOR: u64 = 16;
const MAX_NAMESPACE_BYTES: u64 = 256 << 20;

/// Keeps the objects of each deleted namespace that had a volume of the built-in provisioner, for three days.
///
/// It reads them from the store's history, so a deletion never waits for it. The file has the format of a backup, and
/// values that are encrypted at rest stay so. A failure is logged, and recorded as the Event `NamespaceNotKept`.
/// A failed write is retried for an hour. A file that has to go early gets the Event `KeptNamespaceEvicted`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NamespaceKeeper {
    /// The data directory, which holds the snapshot while a file is written.
    pub data_dir: PathBuf,
    /// The backup directory. The files are in its subdirectory `namespaces`.
    pub backup_dir: PathBuf,
    /// The name of this machine's node.
    pub node: String,
    /// The age recipients that can decrypt the files. Default: none, which leaves them unencrypted.
    pub recipients: Vec<Recipient>,
    /// The API server's EncryptionConfiguration. Each file gets a copy, because keys are rotated away. One outside the
    /// data directory is copied only if there are recipients. Default: `pki/encryption.yaml`, if it exists.
    pub encryption_config: PathBuf,
    /// The limit for one namespace, and for all that wait for a retry, in bytes.
    /// Default: a 16th of the machine's memory, at most 256 MiB.
    pub max_namespace_bytes: u64,
    /// The clock by which files expire. Default: the system's.
    pub clock: Clock,
}

impl NamespaceKeeper {
    /// Describes a keeper that writes unencrypted files.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        backup_dir: impl Into<PathBuf>,
        node: impl Into<String>,
    ) -> Self {
        let data_dir = data_dir.into();
        Self {
            encryption_config: data_dir.join(ARCHIVED_KEYS),
            data_dir,
            backup_dir: backup_dir.into(),
            node: node.into(),
            recipients: Vec::new(),
            max_namespace_bytes: (kube_shared_base::memory_limit() / MEMORY_DIVISOR).min(MAX_NAMESPACE_BYTES),
            clock: Clock::system(),
        }
    }

    /// Runs until it is dropped. `store` is that of a started API server, and `client` writes Events.
    pub async fn run(self, store: Arc<dyn Store>, client: Client) {
        let (events, event_writer) = Recorder::new(client, self.clock);
        let (writer, retries) = FileWriter::new(&self, events);
        let watch = DeletionWatch {
            keeper: &self,
            store,
            writer: &writer,
            next_revision: 1,
            handled: BTreeMap::new(),
        };

        let expire_forever = async {
            loop {
                writer.expire().await;
                sleep(EXPIRY_INTERVAL).await;
            }
        };
        tokio::join!(
            watch.run(),
            writer.run_retries(retries),
            expire_forever,
            event_writer.run(CancellationToken::new())
        );
    }
}

struct DeletionWatch<'a> {
    keeper: &'a NamespaceKeeper,
    store: Arc<dyn Store>,
    writer: &'a FileWriter<'a>,
    /// The revision at which the watch resumes. It starts at the beginning, so that the history shows the deletions
    /// that began while this process was not running.
    next_revision: Revision,
    /// The keys and create revisions of the terminating namespaces that need no further attempt.
    handled: BTreeMap<Bytes, Revision>,
}

impl DeletionWatch<'_> {
    async fn run(mut self) {
        let mut outage = Outage::default();
        loop {
            if let Err(error) = self.follow(&mut outage).await {
                outage.failed("watch for deleted namespaces to keep", &error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow(&mut self, outage: &mut Outage) -> kube_store::Result<()> {
        let key_files = std::slice::from_ref(&self.keeper.encryption_config);
        let mut objects = StoredObjects::open(Arc::clone(&self.store), key_files).await?;

        // The first gap is followed by a replay of the remaining history. A busy store may compact that faster than
        // it is read, so a second gap is followed by the present.
        for is_replay in [true, false] {
            let compacted = match self.watch(&mut objects, outage).await {
                Err(kube_store::Error::Compacted { compacted }) => compacted,
                ended => return ended,
            };
            let listed = self.relist(&mut objects).await?;
            let can_replay = is_replay && compacted >= self.next_revision;
            self.next_revision = if can_replay { compacted + 1 } else { listed + 1 };
        }

        match self.watch(&mut objects, outage).await {
            Err(kube_store::Error::Compacted { .. }) => Ok(()),
            ended => ended,
        }
    }

    async fn watch(&mut self, objects: &mut StoredObjects, outage: &mut Outage) -> kube_store::Result<()> {
        let request = WatchRequest::prefix(NAMESPACES).from_revision(self.next_revision);
        let mut responses = objects.store().watch(request).await?;
        outage.recovered();

        while let Some(response) = responses.next().await {
            let response = response?;
            for event in &response.events {
                match event.kind {
                    EventKind::Put => self.observe(objects, &event.kv, response.revision).await?,
                    EventKind::Delete => _ = self.handled.remove(&event.kv.key),
                }
            }
            self.next_revision = response.revision + 1;
        }
        Ok(())
    }

    /// Observes every namespace, and returns the revision of the list.
    async fn relist(&mut self, objects: &mut StoredObjects) -> kube_store::Result<Revision> {
        let revision = self.store.head().await?;
        let mut listed = BTreeSet::new();

        let mut namespaces = objects.list(NAMESPACES, revision);
        while let Some(stored) = namespaces.next().await? {
            self.observe(objects, &stored, revision).await?;
            if self.handled.contains_key(&stored.key) {
                listed.insert(stored.key);
            }
        }
        self.handled.retain(|key, _| listed.contains(key));
        Ok(revision)
    }

    /// Keeps a Namespace that was read at `revision`, if it is terminating. An error means that the store has failed.
    async fn observe(
        &mut self,
        objects: &mut StoredObjects,
        stored: &KeyValue,
        revision: Revision,
    ) -> kube_store::Result<()> {
        if self.handled.get(&stored.key) == Some(&stored.create_revision) {
            return Ok(());
        }

        let name = object_name(&stored.key);
        let namespace: Namespace = match objects.decode(stored, revision).await? {
            Ok(namespace) => namespace,
            Err(error) => {
                tracing::warn!(%error, "failed to read namespace {name}, so a deletion would not keep its objects");
                return Ok(());
            }
        };
        let Some(began) = namespace.metadata.deletion_timestamp.as_ref().map(|time| time.0) else {
            return Ok(());
        };

        let file_name = kept::file_name(&name, &namespace.uid().unwrap_or_default(), began);
        let deletion = Deletion { namespace: name, reference: namespace.object_ref(&()), began, file_name };
        let is_expired = self.keeper.clock.now().duration_since(began) >= TRASH_RETENTION;
        if !is_expired && !self.writer.has_file(&deletion).await {
            match capture(objects, stored, self.keeper.max_namespace_bytes).await {
                Ok(Some(copy)) => self.writer.keep(deletion, copy).await,
                Ok(None) => tracing::debug!(deletion.namespace, "not keeping a namespace without volumes"),
                Err(CaptureError::Store(error)) => return Err(error),
                Err(error) => self.writer.report_failure(&deletion, &error),
            }
        }

        self.handled.insert(stored.key.clone(), stored.create_revision);
        Ok(())
    }
}
