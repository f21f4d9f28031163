//! Keeps the node authorizer's graph in sync with the watch caches.

use std::collections::HashMap;
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use kube_api_storage::cache::CacheEntry;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::graph::{NodeGraph, NodeGraphVertex, decode_edges, fingerprint};
use crate::catalog::ApiStateReader;
use crate::catalog::view::{ReflectorEvent, StaticGroupResource, follow};

/// The watched kinds with their selectors. Unscheduled pods are skipped, because they grant no node any access.
const WATCHED_KINDS: [(StaticGroupResource, &str); 5] = [
    (("", "pods"), "fieldSelector=spec.nodeName!%3D"),
    (("", "persistentvolumes"), ""),
    (("storage.k8s.io", "volumeattachments"), ""),
    (("resource.k8s.io", "resourceslices"), ""),
    (("certificates.k8s.io", "podcertificaterequests"), ""),
];

/// The time that an authorization check waits for the graph to catch up. A kubelet learns of a pod at the
/// same time as the graph, and may act first.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(100);

/// The node authorizer's graph, continuously updated from the watch caches.
#[derive(Debug)]
pub(super) struct SyncedGraph {
    graph: RwLock<NodeGraph>,
    /// The fingerprint of each processed object, by storage key.
    fingerprints: Mutex<HashMap<Bytes, u64>>,
    hasher: RandomState,
    /// Notified after every change to the graph.
    changed: watch::Sender<()>,
}

impl SyncedGraph {
    /// Starts syncing the graph, until the registry is dropped.
    pub(super) fn start(reader: &ApiStateReader) -> Arc<Self> {
        let synced = Arc::new(Self {
            graph: RwLock::default(),
            fingerprints: Mutex::default(),
            hasher: RandomState::new(),
            changed: watch::Sender::new(()),
        });
        let events = WATCHED_KINDS.into_iter().filter_map(|(kind, query)| {
            let (cache, filter) = reader.filtered_watch_source(kind, "", query)?;
            let prefix = filter.prefix.clone();
            Some(follow(cache, filter).map(move |event| (kind.1, prefix.clone(), event)).boxed())
        });
        let (mut events, stop) = (stream::select_all(events.collect::<Vec<_>>()), reader.stop.clone());
        let shared = Arc::clone(&synced);
        let task = async move {
            while let Some((plural, prefix, event)) = events.next().await {
                shared.apply_event(plural, &prefix, event);
            }
        };
        tokio::spawn(async move { stop.run_until_cancelled(task).await });
        synced
    }

    fn apply_event(&self, plural: &str, prefix: &Bytes, event: ReflectorEvent) {
        let put = |entry: &CacheEntry| {
            let fact = decode_edges(plural, &entry.object().stored).unwrap_or_else(|error| {
                tracing::error!(key = ?entry.key, %error, "node authorizer failed to decode stored object, granting no access through it");
                None
            });
            self.graph.write().set(&entry.key, fact);
        };
        match event {
            ReflectorEvent::Upsert(entry) if self.is_unchanged(&entry) => return,
            ReflectorEvent::Upsert(entry) => put(&entry),
            ReflectorEvent::Delete(key) => {
                self.fingerprints.lock().remove(&key);
                self.graph.write().set(&key, None);
            }
            ReflectorEvent::Replace(entries) => {
                self.fingerprints.lock().retain(|key, _| !key.starts_with(prefix));
                let is_deleted = |key: &Bytes| entries.binary_search_by(|entry| entry.key.cmp(key)).is_err();
                let existing = self.graph.read().keys_with_prefix(prefix);
                existing
                    .iter()
                    .filter(|key| is_deleted(key))
                    .for_each(|key| self.graph.write().set(key, None));
                entries.iter().for_each(|entry| put(entry));
            }
        }
        self.changed.send_replace(());
    }

    /// Stores an object's fingerprint, and returns whether it equals the previous one.
    fn is_unchanged(&self, entry: &CacheEntry) -> bool {
        let Some(outline) = fingerprint(&entry.object().stored, &self.hasher) else { return false };
        self.fingerprints.lock().insert(entry.key.clone(), outline) == Some(outline)
    }

    /// Whether an object is related to a node, waiting briefly for the graph to catch up.
    pub(super) async fn wait_for_path(&self, node: &str, object: &NodeGraphVertex) -> bool {
        let mut changed = self.changed.subscribe();
        let reached = async {
            while !self.graph.read().has_path(node, object) {
                if changed.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await.unwrap_or(false)
    }
}
