use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use async_trait::async_trait;
use futures::future::join_all;
use kube_api_http::config::Config;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::error::Error;
use kube_api_values::selector::FieldSelector;
use kube_store::{
    LeaseRequest, LeaseResponse, MemoryStore, RangeRequest, RangeResponse, Result, Revision, Store, StoreExt,
    StoreStatus, TxnRequest, TxnResponse, WatchProgress, WatchRequest, WatchStream,
};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::cache::replay::tests::drain_events;
use crate::cache::{ObjectFilter, WatchCache, WatchEventType, WatchStart};

/// A history size that holds every change of these tests.
const LARGE_HISTORY: usize = 8 << 20;

/// A store that counts its watches, and can alter their progress notifications.
#[derive(Debug)]
struct ObservedStore {
    inner: MemoryStore,
    watches: AtomicUsize,
    progress: fn(WatchProgress) -> WatchProgress,
}

#[async_trait]
impl Store for ObservedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        self.inner.range(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        self.watches.fetch_add(1, Relaxed);
        let stream = self.inner.watch(request).await?;
        Ok(WatchStream::new(stream.revision(), (self.progress)(stream.progress()), stream))
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.inner.txn(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}

fn store_with(progress: fn(WatchProgress) -> WatchProgress) -> Arc<ObservedStore> {
    Arc::new(ObservedStore { inner: MemoryStore::new(), watches: AtomicUsize::new(0), progress })
}

fn store() -> Arc<ObservedStore> {
    store_with(|progress| progress)
}

async fn put_pod(store: &ObservedStore, name: u8, node: u8) -> Revision {
    let pod = json!({"metadata": {"name": name.to_string()}, "spec": {"nodeName": node.to_string()}});
    store.put(format!("/x/{name}"), pod.to_string()).await.unwrap()
}

/// Creates, moves and deletes pods on eight nodes, between writes of another resource.
async fn churn(store: &ObservedStore, rng: &mut fastrand::Rng, changes: usize) -> Revision {
    for _ in 0..changes {
        match rng.u8(..4) {
            0 => _ = store.delete(format!("/x/{}", rng.u8(..8))).await.unwrap(),
            1 => _ = store.put("/other", "").await.unwrap(),
            _ => _ = put_pod(store, rng.u8(..8), rng.u8(..8)).await,
        }
    }
    store.revision().await.unwrap()
}

/// Starts a cache at a revision that has changed no pod.
async fn start_cache(store: &Arc<ObservedStore>, watch_ring_bytes: usize) -> WatchCache {
    store.put("/other", "").await.unwrap();

    // With packing, changes beyond the history are replayed instead.
    let config = Config { watch_ring_bytes, pack_objects: false, ..Config::default() };
    let cache = WatchCache::start(
        on_node(0).kind,
        "/x/".into(),
        store.clone(),
        &config,
        &<_>::default(),
        CancellationToken::new(),
    );
    cache.wait_ready().await.unwrap();
    cache
}

fn on_node(node: u8) -> ObjectFilter {
    let kind = Arc::clone(Kinds::builtin().find("", "v1", "pods").unwrap());
    let fields = FieldSelector::parse(&format!("spec.nodeName={node}")).unwrap();
    ObjectFilter { kind, prefix: "/x/".into(), labels: <_>::default(), fields }
}

/// Returns the types of the events that a node has missed, or `None` for 410.
async fn resume(cache: &WatchCache, node: u8, after: Revision) -> Option<Vec<WatchEventType>> {
    match cache.watch_after(on_node(node), after, false).await {
        Err(Error::Expired(_)) => None,
        watcher => Some(drain_events(&mut watcher.unwrap()).into_iter().map(|(kind, _)| kind).collect()),
    }
}

#[tokio::test(start_paused = true)]
async fn watch_after_restart_matches_uninterrupted_watch_or_expires() {
    for (seed, history) in (0..20).zip([LARGE_HISTORY, 4 << 10].into_iter().cycle()) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let store = store();
        let uninterrupted = start_cache(&store, LARGE_HISTORY).await;
        churn(&store, &mut rng, 40).await;
        let restarted = start_cache(&store, history).await;

        for round in 0..100 {
            let last = churn(&store, &mut rng, round / 40).await;
            tokio::try_join!(restarted.wait_for(last), uninterrupted.wait_for(last)).unwrap();

            let filter = on_node(rng.u8(..9));
            let after = rng.i64(2..=last);
            let mut expected = uninterrupted.watch(filter.clone(), WatchStart::After(after), false).unwrap();
            match restarted.watch_after(filter, after, false).await {
                Err(Error::Expired(_)) if history < LARGE_HISTORY => {}
                resumed => {
                    assert_eq!(drain_events(&mut resumed.unwrap()), drain_events(&mut expected), "{seed}")
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn idle_nodes_share_one_store_read_after_restart_although_changes_exceed_history() {
    let store = store();
    let seen = put_pod(&store, 0, 0).await;
    for name in 1..30 {
        put_pod(&store, name, 0).await;
    }
    let cache = start_cache(&store, 4 << 10).await;
    store.watches.store(0, Relaxed);

    let resumed = join_all((1..100).map(|node| resume(&cache, node, seen))).await;
    assert_eq!(resumed, vec![Some(vec![]); 99]);
    assert_eq!(store.watches.load(Relaxed), 1);
    assert_eq!(resume(&cache, 0, seen).await, None);

    cache.wait_for(put_pod(&store, 0, 1).await).await.unwrap();
    assert_eq!(resume(&cache, 1, seen).await, None);
    assert_eq!(resume(&cache, 2, seen).await, Some(vec![]));
}

#[tokio::test(start_paused = true)]
async fn watches_from_compacted_revision_expire_after_restart_without_reading_again() {
    let store = store();
    let seen = put_pod(&store, 0, 0).await;
    let compacted = put_pod(&store, 1, 0).await;
    store.compact(compacted).await.unwrap();
    let cache = start_cache(&store, LARGE_HISTORY).await;

    assert_eq!(resume(&cache, 0, seen).await, None);
    store.watches.store(0, Relaxed);
    assert_eq!(resume(&cache, 1, seen).await, None);
    assert_eq!(store.watches.load(Relaxed), 0);

    assert_eq!(resume(&cache, 0, compacted).await, Some(vec![]));
}

#[tokio::test(start_paused = true)]
async fn watch_from_revision_lost_in_restore_expires() {
    for raised_to in [0, 1000] {
        let store = store();
        put_pod(&store, 0, 0).await;
        store.inner.maintenance().unwrap().raise_revision(raised_to).await.unwrap();
        let cache = start_cache(&store, LARGE_HISTORY).await;
        assert_eq!(resume(&cache, 0, 100).await, None);

        let ahead_of_cache = store.put("/other", "").await.unwrap();
        assert_eq!(resume(&cache, 0, ahead_of_cache).await, Some(vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn watch_from_before_relist_expires() {
    let store = store();
    let seen = store.put("/other", "").await.unwrap();
    let cache = start_cache(&store, LARGE_HISTORY).await;
    assert_eq!(resume(&cache, 0, seen).await, Some(vec![]));

    cache.0.state.lock().reset(seen + 1, []);
    assert_eq!(resume(&cache, 0, seen).await, None);
}

#[tokio::test(start_paused = true)]
async fn backfill_repeats_progress_requests_that_etcd_ignores() {
    let store = store_with(|progress| {
        let requests = AtomicUsize::new(0);
        WatchProgress::new(move || {
            if requests.fetch_add(1, Relaxed) >= 3 {
                progress.request();
            }
        })
    });
    let seen = put_pod(&store, 0, 0).await;
    store.delete("/x/0").await.unwrap();

    let cache = start_cache(&store, LARGE_HISTORY).await;
    assert_eq!(resume(&cache, 0, seen).await, Some(vec![WatchEventType::Deleted]));
}

fn inexact(mut progress: WatchProgress) -> WatchProgress {
    progress.is_exact = false;
    progress
}

#[tokio::test(start_paused = true)]
async fn backfill_does_not_rely_on_inexact_progress() {
    let store = store_with(inexact);
    let seen = put_pod(&store, 0, 0).await;
    let idle = start_cache(&store, LARGE_HISTORY).await;
    assert_eq!(resume(&idle, 0, seen).await, None);

    let changed = start_cache(&store, LARGE_HISTORY).await;
    changed.wait_for(put_pod(&store, 1, 0).await).await.unwrap();
    assert_eq!(resume(&changed, 0, seen).await, Some(vec![WatchEventType::Added]));
}

#[tokio::test(start_paused = true)]
async fn failed_backfill_reports_its_cause() {
    let store = store_with(inexact);
    let seen = put_pod(&store, 0, 0).await;
    let cache = start_cache(&store, LARGE_HISTORY).await;

    let error = cache.backfill_changes(seen).await.unwrap_err();
    assert!(error.to_string().contains("progress notifications"), "{error}");
}
