use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::error::Error;
use kube_api_values::selector::{FieldSelector, LabelSelector};
use kube_store::{KeyValue, MemoryStore, Revision, Store, StoreExt};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::cache::{CacheWatcher, ObjectFilter, WatchCache, WatchEventType, WatchMessage, WatchStart};
use kube_api_http::config::Config;

/// The two cache configurations that replay old changes from the store: one that holds no objects (Events),
/// and one that compresses its objects.
const REPLAYING_CACHES: [(&str, bool); 2] = [("events", false), ("secrets", true)];

/// Starts a cache on `store`, and returns it with a filter for objects that have the label `a`.
async fn cache(
    store: &Arc<MemoryStore>,
    (plural, pack_objects): (&str, bool),
    ring: usize,
) -> (WatchCache, ObjectFilter) {
    let kind = Kinds::builtin().find("", "v1", plural).unwrap().clone();
    let config = Config { watch_ring_bytes: ring, pack_objects, ..Config::default() };
    let cache = WatchCache::start(
        kind.clone(),
        "/x/".into(),
        store.clone(),
        &config,
        &<_>::default(),
        CancellationToken::new(),
    );
    cache.wait_ready().await.unwrap();
    let labels = LabelSelector::parse("a").unwrap();
    (cache, ObjectFilter { kind, prefix: "/x/".into(), labels, fields: <_>::default() })
}

/// Randomly creates, relabels and deletes a small set of objects.
async fn churn(store: &MemoryStore, rng: &mut fastrand::Rng, changes: usize) -> Revision {
    for _ in 0..changes {
        let key = format!("/x/{}", rng.u8(..16));
        let label = rng.choice(["a", "b"]).unwrap();
        let object = json!({"metadata": {"labels": {label: ""}}, "a": rng.u32(..), "b": "b".repeat(300)});
        match rng.u8(..4) {
            0 => drop(store.delete(key).await.unwrap()),
            _ => drop(store.put(key, object.to_string()).await.unwrap()),
        }
    }
    store.revision().await.unwrap()
}

pub(super) fn drain_events(watcher: &mut CacheWatcher) -> Vec<(WatchEventType, Bytes)> {
    let all = std::iter::from_fn(|| watcher.next_initial().or_else(|| watcher.try_next().ok()));
    let change =
        |one| if let WatchMessage::Change(told) = one { Some((told.kind, told.entry.bytes())) } else { None };
    all.filter_map(change).collect()
}

#[tokio::test(start_paused = true)]
async fn replayed_watch_matches_full_cache_from_any_revision() {
    for replaying in REPLAYING_CACHES {
        let store = Arc::new(MemoryStore::new());
        let mut rng = fastrand::Rng::with_seed(1);
        let first = churn(&store, &mut rng, 10).await;
        let (replaying, filter) = cache(&store, replaying, 64 << 10).await;
        let (full, same) = cache(&store, ("secrets", false), 1 << 20).await;
        let last = churn(&store, &mut rng, 60).await;
        let mut pairs = Vec::new();
        replaying.wait_for(last).await.unwrap();
        assert!(matches!(
            replaying.watch(filter.clone(), WatchStart::After(first), false),
            Err(Error::Expired(_))
        ));
        for after in first..=last {
            let ours = replaying.watch_after(filter.clone(), after, false).await.unwrap();
            pairs.push((ours, full.watch(same.clone(), WatchStart::After(after), false).unwrap()));
        }
        let end = churn(&store, &mut rng, 20).await;
        tokio::try_join!(replaying.wait_for(end), full.wait_for(end)).unwrap();
        for (ours, theirs) in &mut pairs {
            assert_eq!(Some(drain_events(ours)), Some(drain_events(theirs)).filter(|told| !told.is_empty()));
        }
        let [ours, theirs] = [&replaying, &full].map(|cache| (cache.stats().objects, cache.stats().bytes));
        assert_eq!(ours, theirs);
    }
}

#[tokio::test(start_paused = true)]
async fn watch_replay_expires_when_compacted_or_over_byte_limit() {
    for (ring, is_compacted) in [(64 << 10, true), (2 << 10, false)] {
        let store = Arc::new(MemoryStore::new());
        let (history_only, filter) = cache(&store, REPLAYING_CACHES[0], ring).await;
        let last = churn(&store, &mut fastrand::Rng::with_seed(2), 60).await;
        history_only.wait_for(last).await.unwrap();
        if is_compacted {
            store.compact(last).await.unwrap();
        }
        assert!(matches!(history_only.watch_after(filter, 2, false).await, Err(Error::Expired(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn field_selector_watch_over_replay_limit_gets_410() {
    let store = Arc::new(MemoryStore::new());
    let (packed, wide) = cache(&store, REPLAYING_CACHES[1], 64 << 10).await;
    let narrow = ObjectFilter { fields: FieldSelector::parse("metadata.name=a").unwrap(), ..wide.clone() };
    packed.wait_for(churn(&store, &mut fastrand::Rng::with_seed(2), 60).await).await.unwrap();
    let others =
        packed.0.field_watch_replays.acquire_many(super::MAX_FIELD_WATCH_REPLAYS.try_into().unwrap()).await;
    assert!(matches!(packed.watch_after(narrow.clone(), 2, false).await, Err(Error::Expired(_))));
    assert!(packed.watch_after(wide, 2, false).await.is_ok());
    drop(others);
    let replays = async || packed.watch_after(narrow.clone(), 2, false).await.is_ok();
    assert_eq!([replays().await, replays().await, replays().await], [true, true, false], "each rests");
    tokio::time::sleep(super::FIELD_WATCH_COOLDOWN).await;
    assert!(replays().await);
}

#[tokio::test(start_paused = true)]
async fn watch_of_unchanged_object_resumes_after_restart() {
    let store = Arc::new(MemoryStore::new());
    let put = async |name: &str| {
        store.put(format!("/x/{name}"), json!({"metadata": {"name": name}}).to_string()).await.unwrap()
    };
    let [_, seen, changed] = [put("same").await, put("changed").await, put("changed").await];
    let (restarted, wide) = cache(&store, REPLAYING_CACHES[1], 64 << 10).await;
    let watch = async |name: &str| {
        let fields = FieldSelector::parse(&format!("metadata.name={name}")).unwrap();
        restarted
            .watch_after(ObjectFilter { fields, labels: <_>::default(), ..wide.clone() }, seen, false)
            .await
    };
    let mut same = watch("same").await.unwrap();
    store.compact(changed).await.unwrap();
    for name in ["same", "changed", "absent"] {
        assert!(matches!(watch(name).await, Err(Error::Expired(_))), "{name}, as after a restore");
    }
    restarted.wait_for(put("same").await).await.unwrap();
    assert!(matches!(drain_events(&mut same)[..], [(WatchEventType::Modified, _)]));
}

#[tokio::test(start_paused = true)]
async fn watch_of_changed_object_gets_its_change_after_restart() {
    let store = Arc::new(MemoryStore::new());
    let object = r#"{"metadata":{"name":"a","labels":{"a":""}}}"#;
    let seen = store.put("/x/a", object).await.unwrap();
    store.put("/x/a", object).await.unwrap();

    let (restarted, wide) = cache(&store, REPLAYING_CACHES[1], 64 << 10).await;
    let narrow = ObjectFilter { fields: FieldSelector::parse("metadata.name=a").unwrap(), ..wide };
    let mut watcher = restarted.watch_after(narrow, seen, false).await.unwrap();
    assert!(matches!(drain_events(&mut watcher)[..], [(WatchEventType::Modified, _)]));
}

#[tokio::test(start_paused = true)]
async fn history_limit_grows_with_cached_object_bytes() {
    let store = Arc::new(MemoryStore::new());
    let (full, filter) = cache(&store, ("secrets", false), 1).await;
    let mut last = 0;
    for number in 0..320 {
        last = store.put(format!("/x/{number}"), json!({"b": "b".repeat(2000)}).to_string()).await.unwrap();
    }
    full.wait_for(last).await.unwrap();
    let starts = |back: Revision| full.watch(filter.clone(), WatchStart::After(last - back), false).is_ok();
    assert_eq!([10, 30].map(starts), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn event_cache_holds_no_objects_and_compressed_cache_matches_plain() {
    let store = Arc::new(MemoryStore::new());
    let mut all = Vec::new();
    for kind in [REPLAYING_CACHES[0], REPLAYING_CACHES[1], ("secrets", false)] {
        all.push(cache(&store, kind, 1).await);
    }
    let last = churn(&store, &mut fastrand::Rng::with_seed(3), 60).await;
    let mut lists = Vec::new();
    for (cache, filter) in &all {
        cache.wait_for(last).await.unwrap();
        lists.push(cache.list(filter, 0).entries.iter().map(|entry| entry.object()).collect::<Vec<_>>());
    }
    assert_eq!((lists[0].len(), &lists[1]), (0, &lists[2]));
    let shared = lists[1].iter().zip(&lists[2]).filter(|(a, b)| a.stored.as_ptr() == b.stored.as_ptr());
    assert!(shared.count() <= 1 && lists[1].len() > 2, "only the last change is at hand");
}

#[tokio::test(start_paused = true)]
async fn identical_store_reads_share_one_cache_entry() {
    let store = Arc::new(MemoryStore::new());
    let (history_only, _) = cache(&store, REPLAYING_CACHES[0], 1).await;
    let read = |key: &'static str, value: &str| {
        let key = key.into();
        let value = json!({"metadata": {"name": value}}).to_string().into();
        history_only.intern_entry(KeyValue { key, value, mod_revision: 7, ..KeyValue::default() }).unwrap()
    };
    let first = read("/x/a", "a");
    assert!(Arc::ptr_eq(&first, &read("/x/a", "a")));
    // Entries at one revision are not shared if the key differs (one transaction) or the value differs (a
    // restored store).
    let other = read("/x/b", "a");
    assert!(other.key == "/x/b" && read("/x/b", "b").bytes() != other.bytes());
}

#[tokio::test(start_paused = true)]
async fn event_substring_prefilter_never_skips_matching_events() {
    let store = Arc::new(MemoryStore::new());
    for (kind, selector, stored, passes) in [
        (0, "reason=Pulled", r#"{"reason":"Pulled"}"#, true),
        (0, "reason=Pulled", r#"{"reason":"Pull\u0065d"}"#, true),
        (0, "reason=Pulled,type=Normal", r#"{"reason":"Pulled"}"#, false),
        (0, "reason!=Pulled,type=", "{}", true),
        (0, "reason=a/b", r#"{"reason":"a\/b"}"#, true),
        (1, "type=Opaque", "{}", true),
    ] {
        let fields = FieldSelector::parse(selector).unwrap();
        let filter = ObjectFilter { fields, ..cache(&store, REPLAYING_CACHES[kind], 1).await.1 };
        assert_eq!(filter.prefilter()(stored.as_bytes()), passes, "{selector} {stored}");
    }
}

#[tokio::test(start_paused = true)]
async fn watch_replay_over_deleted_corrupt_object_returns_expired() {
    let store = Arc::new(MemoryStore::new());
    let (history_only, filter) = cache(&store, REPLAYING_CACHES[0], 64 << 10).await;
    let known = store.put("/x/a", r#"{"metadata":{"labels":{"a":""}}}"#).await.unwrap();
    store.put("/x/a", "spoilt").await.unwrap();
    store.delete("/x/a").await.unwrap();
    history_only.wait_fresh().await.unwrap();
    assert_eq!(history_only.stats().objects, 0);
    assert!(matches!(history_only.watch_after(filter, known, false).await, Err(Error::Expired(_))));
}

#[tokio::test(start_paused = true)]
async fn long_watch_replay_yields_to_other_tasks() {
    let store = Arc::new(MemoryStore::new());
    let (cache, filter) = cache(&store, REPLAYING_CACHES[0], 1 << 20).await;
    let last = churn(&store, &mut fastrand::Rng::with_seed(3), 600).await;
    cache.wait_for(last).await.unwrap();
    let mut replay = Box::pin(cache.watch_after(filter, 2, false));
    assert!(futures::poll!(&mut replay).is_pending());
    assert!(replay.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn watch_replay_after_restart_backfills_history_for_later_watches() {
    let store = Arc::new(MemoryStore::new());
    let mut rng = fastrand::Rng::with_seed(4);
    let (full, filter) = cache(&store, ("secrets", false), 1 << 20).await;
    let [first, _] = [churn(&store, &mut rng, 10).await, churn(&store, &mut rng, 20).await];
    let (restarted, _) = cache(&store, REPLAYING_CACHES[1], 1 << 20).await;
    let last = churn(&store, &mut rng, 10).await;
    tokio::try_join!(restarted.wait_for(last), full.wait_for(last)).unwrap();
    let from_memory = |cache: &WatchCache, after| {
        cache.watch(filter.clone(), WatchStart::After(after), false).ok().as_mut().map(drain_events)
    };
    assert_eq!(from_memory(&restarted, first), None);
    restarted.watch_after(filter.clone(), first, false).await.unwrap();
    for after in first..=last {
        assert_eq!(from_memory(&restarted, after), from_memory(&full, after), "{after}");
    }
    assert_eq!(from_memory(&restarted, first - 1), None);
}
