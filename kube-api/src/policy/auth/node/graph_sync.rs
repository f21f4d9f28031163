//! Keeps the node authorizer's graph in sync with the watch caches.

use std::collections::HashMap;
use std::hash::RandomState;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use kube_api_storage::cache::CacheEntry;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::Instant;

use super::cached_pods::CachedPods;
use super::graph::{NodeGraph, NodeGraphVertex, decode_edges, fingerprint};
use crate::catalog::ApiStateReader;
use crate::catalog::view::{ReflectorEvent, StaticGroupResource, follow};

const PODS: StaticGroupResource = ("", "pods");
const SCHEDULED: &str = "fieldSelector=spec.nodeName!%3D";

/// The watched kinds with their selectors. Unscheduled pods are skipped, because they grant no node any access.
const WATCHED_KINDS: [(StaticGroupResource, &str); 5] = [
    (PODS, SCHEDULED),
    (("", "persistentvolumes"), ""),
    (("storage.k8s.io", "volumeattachments"), ""),
    (("resource.k8s.io", "resourceslices"), ""),
    (("certificates.k8s.io", "podcertificaterequests"), ""),
];

/// The time that an authorization check waits for the graph to catch up. A kubelet learns of a pod at the
/// same time as the graph, and may act first.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(100);
/// The time that authorization checks wait for the graph's initial lists, during which a denial would be wrong.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The further time that a check waits for a list that is being applied.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of listed objects that are applied before yielding to other tasks.
const YIELD_INTERVAL: usize = 128;
/// The number of objects from which a list is applied on a blocking thread. While nodes reconnect, each yield
/// would wait for thousands of their requests.
const MIN_BLOCKING_LIST_LEN: usize = 2_000;

/// The node authorizer's graph, continuously updated from the watch caches.
#[derive(Debug)]
pub(super) struct SyncedGraph {
    graph: RwLock<NodeGraph>,
    cached_pods: Option<CachedPods>,
    /// The fingerprint of each processed object, by storage key.
    fingerprints: Mutex<HashMap<Bytes, u64>>,
    hasher: RandomState,
    /// Notified after every change to the graph.
    changed: watch::Sender<()>,
    /// The kinds whose initial list is not in the graph yet.
    unlisted: watch::Sender<Vec<&'static str>>,
    /// Whether a list is being applied.
    is_replacing: watch::Sender<bool>,
    /// The end of the wait for initial lists. All checks share it, since an unreadable kind is never listed.
    sync_deadline: OnceLock<Instant>,
}

/// An event from the watch of one kind.
struct KindEvent {
    plural: &'static str,
    /// The prefix of the kind's storage keys.
    prefix: Bytes,
    event: ReflectorEvent,
}

impl SyncedGraph {
    /// Starts syncing the graph, until the registry is dropped.
    pub(super) fn start(reader: &ApiStateReader) -> Arc<Self> {
        let pods = reader.filtered_watch_source(PODS, "", SCHEDULED);
        let synced = Arc::new(Self {
            cached_pods: pods.map(|(cache, scheduled)| CachedPods { cache, scheduled }),
            graph: RwLock::default(),
            fingerprints: Mutex::default(),
            hasher: RandomState::new(),
            changed: watch::Sender::new(()),
            unlisted: watch::Sender::default(),
            is_replacing: watch::Sender::new(false),
            sync_deadline: OnceLock::new(),
        });

        let mut watches = Vec::new();
        for (kind, query) in WATCHED_KINDS {
            // Checks must not wait for the list of a kind that cannot be watched.
            let Some((cache, filter)) = reader.filtered_watch_source(kind, "", query) else { continue };
            let (_, plural) = kind;
            synced.unlisted.send_modify(|unlisted| unlisted.push(plural));

            let prefix = filter.prefix.clone();
            let events =
                follow(cache, filter).map(move |event| KindEvent { plural, prefix: prefix.clone(), event });
            watches.push(events.boxed());
        }

        let mut events = stream::select_all(watches);
        let stop = reader.stop.clone();
        let shared = Arc::clone(&synced);
        let task = async move {
            while let Some(KindEvent { plural, prefix, event }) = events.next().await {
                shared.apply_event(plural, &prefix, event).await;
            }
        };
        reader.tasks.spawn("node authorizer", async move { stop.run_until_cancelled(task).await });
        synced
    }

    async fn apply_event(self: &Arc<Self>, plural: &'static str, prefix: &Bytes, event: ReflectorEvent) {
        match event {
            ReflectorEvent::Upsert(entry) => {
                let has_changed = self.update_fingerprint(&entry);
                if !has_changed {
                    return;
                }
                self.put(plural, &entry);
            }
            ReflectorEvent::Delete(key) => {
                self.fingerprints.lock().remove(&key);
                self.graph.write().set(&key, None);
            }
            ReflectorEvent::Replace(entries) => {
                self.is_replacing.send_replace(true);
                self.remove_unlisted(prefix, &entries);
                self.put_all(plural, entries).await;
                self.unlisted.send_modify(|unlisted| unlisted.retain(|other| *other != plural));
                self.is_replacing.send_replace(false);
            }
        }
        self.changed.send_replace(());
    }

    fn put(&self, plural: &str, entry: &CacheEntry) {
        let edges = decode_edges(plural, &entry.object().stored).unwrap_or_else(|error| {
            tracing::error!(key = ?entry.key, %error, "node authorizer failed to decode stored object, granting no access through it");
            None
        });
        self.graph.write().set(&entry.key, edges);
    }

    async fn put_all(self: &Arc<Self>, plural: &'static str, entries: Vec<Arc<CacheEntry>>) {
        // A current-thread runtime stays deterministic.
        if entries.len() >= MIN_BLOCKING_LIST_LEN
            && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
        {
            let synced = Arc::clone(self);
            let task = tokio::task::spawn_blocking(move || {
                for entry in entries {
                    synced.put(plural, &entry);
                }
            });
            if let Err(error) = task.await {
                tracing::debug!(%error, "node authorizer stopped applying a list");
            }
            return;
        }

        for (index, entry) in entries.iter().enumerate() {
            self.put(plural, entry);
            if (index + 1).is_multiple_of(YIELD_INTERVAL) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Removes the objects under `prefix` that are not in `listed`, which is sorted by key.
    fn remove_unlisted(&self, prefix: &[u8], listed: &[Arc<CacheEntry>]) {
        // A list is applied without fingerprints, so an old one could hide the object's next change.
        self.fingerprints.lock().retain(|key, _| !key.starts_with(prefix));

        let existing = self.graph.read().keys_with_prefix(prefix);
        for key in &existing {
            if listed.binary_search_by(|entry| entry.key.cmp(key)).is_err() {
                self.graph.write().set(key, None);
            }
        }
    }

    /// Stores an object's fingerprint, and returns whether the object's edges may have changed.
    fn update_fingerprint(&self, entry: &CacheEntry) -> bool {
        let Some(current) = fingerprint(&entry.object().stored, &self.hasher) else { return true };
        let previous = self.fingerprints.lock().insert(entry.key.clone(), current);
        previous != Some(current)
    }

    /// Whether an object is related to a node, waiting briefly for the graph to catch up.
    pub(super) async fn wait_for_path(&self, node: &str, object: &NodeGraphVertex) -> bool {
        if self.graph.read().has_path(node, object) {
            return true;
        }

        let lacks_pods = self.unlisted.borrow().contains(&"pods");
        if lacks_pods && self.cached_pods.as_ref().is_some_and(|pods| pods.has_path(node, object)) {
            return true;
        }

        let mut unlisted = self.unlisted.subscribe();
        let mut changed = self.changed.subscribe();
        let deadline = *self.sync_deadline.get_or_init(|| Instant::now() + INITIAL_SYNC_TIMEOUT);
        // After a timeout, the incomplete graph decides, unless a list has arrived and only needs more time.
        let _ = tokio::time::timeout_at(deadline, unlisted.wait_for(Vec::is_empty)).await;
        let mut is_replacing = self.is_replacing.subscribe();
        let _ =
            tokio::time::timeout(REPLACE_TIMEOUT, is_replacing.wait_for(|is_replacing| !is_replacing)).await;

        // The kubelet may have seen a new pod just before the graph does.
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

#[cfg(test)]
mod tests {
    use kube_api_kinds::kinds::Kinds;
    use kube_api_storage::cache::{ObjectFilter, WatchCache};
    use kube_api_values::selector::FieldSelector;
    use kube_store::{MemoryStore, StoreExt};

    use super::super::VertexType;
    use super::*;

    fn graph_without_pods() -> Arc<SyncedGraph> {
        Arc::new(SyncedGraph {
            cached_pods: None,
            graph: RwLock::default(),
            fingerprints: Mutex::default(),
            hasher: RandomState::new(),
            changed: watch::Sender::new(()),
            unlisted: watch::Sender::new(vec!["pods"]),
            is_replacing: watch::Sender::new(false),
            sync_deadline: OnceLock::new(),
        })
    }

    /// Applies a list of pods on the node `one`, whose names are numbers.
    async fn list_pods(synced: &Arc<SyncedGraph>, count: usize) {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        let entries = (0..count).map(|name| {
            let pod =
                format!(r#"{{"metadata":{{"namespace":"n","name":"{name}"}},"spec":{{"nodeName":"one"}}}}"#);
            Arc::new(CacheEntry::new(kind, format!("/pods/{name:04}").into(), pod.into(), 2).unwrap())
        });
        synced.apply_event("pods", &"/pods/".into(), ReflectorEvent::Replace(entries.collect())).await;
    }

    async fn cache_with_pod(pod: &'static str) -> CachedPods {
        let store = Arc::new(MemoryStore::new());
        store.put("/pods/n/p", pod).await.unwrap();

        let kind = Arc::clone(Kinds::builtin().find("", "v1", "pods").unwrap());
        let cache = WatchCache::start(
            kind.clone(),
            "/pods/".into(),
            store,
            &<_>::default(),
            &<_>::default(),
            <_>::default(),
        );
        cache.wait_ready().await.unwrap();

        let fields = FieldSelector::parse("spec.nodeName!=").unwrap();
        let scheduled = ObjectFilter { kind, prefix: "/pods/".into(), labels: <_>::default(), fields };
        CachedPods { cache, scheduled }
    }

    #[tokio::test(start_paused = true)]
    async fn node_authorizer_uses_cached_pods_until_they_are_in_graph() {
        let pod = r#"{"metadata":{"namespace":"n","name":"p"},
            "spec":{"nodeName":"one","imagePullSecrets":[{"name":"pull"}]}}"#;
        let mut synced = Arc::into_inner(graph_without_pods()).unwrap();
        synced.cached_pods = Some(cache_with_pod(pod).await);

        let may_read = async |node: &str, namespace: &str, name: &str| {
            synced.wait_for_path(node, &NodeGraphVertex::new(VertexType::Secret, namespace, name)).await
        };
        assert!(may_read("one", "n", "pull").await);
        assert!(!may_read("two", "n", "pull").await);
        assert!(!may_read("one", "other", "pull").await);
        assert!(!may_read("one", "n", "p").await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn node_authorizer_applies_large_list_without_being_polled() {
        let synced = graph_without_pods();
        let last = (MIN_BLOCKING_LIST_LEN - 1).to_string();
        let mut list = Box::pin(list_pods(&synced, MIN_BLOCKING_LIST_LEN));
        _ = futures::poll!(&mut list);
        let vertex = NodeGraphVertex::new(VertexType::Pod, "n", &last);
        let started = Instant::now();
        while !synced.graph.read().has_path("one", &vertex) {
            assert!(started.elapsed() < Duration::from_secs(60));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn node_authorizer_waits_past_initial_timeout_for_list_that_has_arrived() {
        let synced = graph_without_pods();
        let last = YIELD_INTERVAL.to_string();
        let slow_list = async {
            let mut list = Box::pin(list_pods(&synced, YIELD_INTERVAL + 1));
            assert!(futures::poll!(&mut list).is_pending());
            tokio::time::sleep(2 * INITIAL_SYNC_TIMEOUT).await;
            list.await;
        };
        let vertex = NodeGraphVertex::new(VertexType::Pod, "n", &last);
        assert!(tokio::join!(synced.wait_for_path("one", &vertex), slow_list).0);
    }

    #[tokio::test(start_paused = true)]
    async fn node_authorizer_waits_only_once_for_kind_that_is_never_listed() {
        let synced = graph_without_pods();
        let started = Instant::now();
        for _ in 0..3 {
            assert!(!synced.wait_for_path("one", &NodeGraphVertex::new(VertexType::Pod, "n", "p")).await);
        }
        assert!((INITIAL_SYNC_TIMEOUT..2 * INITIAL_SYNC_TIMEOUT).contains(&started.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn node_authorizer_waits_for_initial_list_of_pods() {
        let synced = graph_without_pods();
        let list = async {
            tokio::time::sleep(10 * CATCH_UP_TIMEOUT).await;
            list_pods(&synced, 1).await;
        };
        let vertex = NodeGraphVertex::new(VertexType::Pod, "n", "0");
        let (own, other, ()) =
            tokio::join!(synced.wait_for_path("one", &vertex), synced.wait_for_path("two", &vertex), list);
        assert!(own && !other && synced.unlisted.borrow().is_empty());
    }
}
