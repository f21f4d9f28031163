use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use futures::future::join_all;
use kube_api_kinds::kinds::Kinds;
use kube_api_values::selector::{FieldSelector, LabelSelector};
use kube_store::{MemoryStore, Store, StoreExt};
use tokio_util::sync::CancellationToken;

use super::broadcast_queue::WatchQueueLimits;
use super::change::ObjectChange;
use super::state::WatchCacheState;
use super::{CacheEntry, CacheWatcher, ObjectFilter, WatchCache, WatchEventType, WatchMessage, WatchStart};
use kube_api_http::config::Config;

/// Runs concurrent writers that each wait for every write to appear in the cache.
async fn write_and_wait() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let kinds = Kinds::builtin();
    let stop = CancellationToken::new();
    let kind = kinds.find("", "v1", "configmaps").expect("it is built in");
    let config = Config::default();
    let cache = WatchCache::start(
        Arc::clone(kind),
        "/x/".into(),
        Arc::clone(&store),
        &config,
        &<_>::default(),
        stop.clone(),
    );
    let writer = |number: usize| {
        let cache = cache.clone();
        let store = Arc::clone(&store);
        tokio::spawn(async move {
            for _ in 0..1_000 {
                let object = format!(r#"{{"metadata":{{"name":"{number}"}}}}"#);
                let revision = store.put(format!("/x/{number}"), object).await.expect("written");
                cache.wait_for(revision).await.expect("it shows");
            }
        })
    };
    for ended in join_all((0..8).map(writer)).await {
        ended.expect("no panic");
    }
    stop.cancel();
}

#[tokio::test]
async fn cache_serves_latest_revision_and_shares_store_bytes() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let kind = Kinds::builtin().find("", "v1", "configmaps").expect("it is built in");
    let stop = CancellationToken::new();
    let cache = WatchCache::start(
        Arc::clone(kind),
        "/x/".into(),
        Arc::clone(&store),
        &Config::default(),
        &<_>::default(),
        stop.clone(),
    );
    let revision = store.put("/x/a", r#"{"metadata":{"name":"a"}}"#).await.expect("written");
    cache.wait_for(revision).await.expect("it shows");
    let expected = format!(r#"{{"metadata":{{"resourceVersion":"{revision}","name":"a"}}}}"#);
    let cached = cache.get_latest(b"/x/a").expect("it is there");
    assert_eq!((cached.revision, cached.bytes()), (revision, expected.into()));
    let stored = store.get("/x/a").await.expect("read").expect("it is there");
    assert_eq!(cached.stored.as_ptr(), stored.value.as_ptr(), "the store's own bytes");
    assert!(cache.get_latest(b"/x/b").is_none());
    stop.cancel();
}

#[tokio::test]
async fn stopped_cache_reports_error_instead_of_empty() {
    let kind = Kinds::builtin().find("", "v1", "configmaps").expect("it is built in");
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let stop = CancellationToken::new();
    let cache =
        WatchCache::start(Arc::clone(kind), "/x/".into(), store, &Config::default(), &<_>::default(), stop);
    cache.wait_ready().await.expect("it begins");
    cache.ensure_running().expect("it has not ended");
    cache.stop();
    assert!(cache.ensure_running().is_err());
}

#[test]
fn disconnected_cache_does_not_serve_reads() {
    let mut state = WatchCacheState::default();
    state.reset(1, []);
    state.record_write("/x/a".into(), 2, Some("{}".into()));
    assert!(
        state.get_with_own_writes(b"/x/a").is_some() && state.list_with_own_writes(&"/y/".into()).is_some()
    );
    state.mark_disconnected();
    assert!(
        state.get_with_own_writes(b"/x/a").is_none() && state.list_with_own_writes(&"/y/".into()).is_none()
    );
}

#[test]
fn waiting_for_revision_does_not_deadlock_cache() {
    // Use a separate thread, because deadlocked workers would also block a tokio timeout.
    let (done, ended) = mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build();
        runtime.expect("a runtime").block_on(write_and_wait());
        done.send(())
    });
    ended.recv_timeout(Duration::from_secs(120)).expect("no deadlock");
}

/// Creates a pod cache with one watcher per field selector.
fn cache_with_watchers<const N: usize>(selectors: [&str; N]) -> (WatchCacheState, [CacheWatcher; N]) {
    let kind = Kinds::builtin().find("", "v1", "pods").expect("it is built in");
    let mut state = WatchCacheState::default();
    let limits = WatchQueueLimits { changes: 100, bytes: usize::MAX };
    state.reset(1, []);
    let watchers = selectors.map(|selector| {
        let fields = FieldSelector::parse(selector).expect("a selector");
        let filter = ObjectFilter {
            kind: Arc::clone(kind),
            prefix: "/".into(),
            labels: LabelSelector::default(),
            fields,
        };
        state.watch(filter, WatchStart::Now, false, limits).expect("it begins")
    });
    (state, watchers)
}

fn put_pod_on_node(state: &mut WatchCacheState, node: &str, revision: i64) {
    let kind = Kinds::builtin().find("", "v1", "pods").expect("it is built in");
    let stored = format!(r#"{{"metadata":{{"name":"p"}},"spec":{{"nodeName":"{node}"}}}}"#);
    let entry = Arc::new(CacheEntry::new(kind, "/p".into(), stored.into(), revision).expect("it is read"));
    let previous = state.get(b"/p").cloned();
    let kind = if previous.is_some() { WatchEventType::Modified } else { WatchEventType::Added };
    state.apply(ObjectChange { revision, kind, entry, previous }, usize::MAX);
}

fn summarize_events(watcher: &mut CacheWatcher) -> String {
    let word = |delivery: WatchMessage| match &delivery {
        WatchMessage::Change(told) => format!("{}{}", &told.kind.name()[..1], delivery.revision()),
        WatchMessage::Bookmark(revision) => revision.to_string(),
    };
    std::iter::from_fn(|| watcher.try_next().ok()).map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn field_selector_watch_sees_objects_enter_and_leave() {
    let a = "spec.nodeName=a";
    let other = "spec.nodeName!=a";
    let selectors = [a, a, "spec.nodeName=b", "spec.nodeName=", other, "metadata.name=p,spec.nodeName=b", ""];
    let (mut state, mut watchers) = cache_with_watchers(selectors);
    for (revision, node) in (2..).zip(["", "a", "a", "b"]) {
        put_pod_on_node(&mut state, node, revision);
    }
    let expected = ["A3 M4 D5", "A3 M4 D5", "A5", "A2 D3", "A2 D3 A5", "A5", "A2 M3 M4 M5"];
    assert!(state.queued_bytes() > 0);
    assert_eq!(watchers.each_mut().map(summarize_events), expected);
    assert_eq!((state.stats().watchers, state.queued_bytes()), (7, 0));
    put_pod_on_node(&mut state, "b", 6);
    drop(watchers);
    assert_eq!((state.stats().watchers, state.queued_bytes()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn watch_batching_delays_only_with_many_watchers() {
    async fn batching_delay_millis<const N: usize>(changes: i64) -> u128 {
        let (mut state, watchers) = cache_with_watchers([""; N]);
        (0..changes).for_each(|number| put_pod_on_node(&mut state, "a", 2 + number));
        let started = tokio::time::Instant::now();
        watchers[0].batching_delay().await;
        started.elapsed().as_millis()
    }
    assert_eq!(
        [
            batching_delay_millis::<99>(5).await,
            batching_delay_millis::<500>(1).await,
            batching_delay_millis::<500>(5).await
        ],
        [0, 10, 40]
    );
}

#[test]
fn history_evicts_old_changes_but_keeps_last_100() {
    let (mut state, []) = cache_with_watchers([]);
    let started = tokio::time::Instant::now();
    let mut kept = |revisions: std::ops::Range<i64>, minutes: u64| {
        revisions.for_each(|revision| put_pod_on_node(&mut state, "a", revision));
        state.evict_old_changes(started + Duration::from_mins(minutes));
        (1..)
            .find_map(|revision| Some((revision, state.history.since(revision).ok()?.count())))
            .expect("some")
    };
    assert_eq!(kept(2..201, 0), (1, 199));
    assert_eq!(kept(201..501, 4), (1, 499));
    assert_eq!(kept(0..0, 5), (200, 300));
    assert_eq!(kept(0..0, 10), (400, 100));
}
