use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::error::Error;
use kube_api_schema::selector::{FieldSelector, LabelSelector};
use kube_store::{KeyValue, MemoryStore, Revision, Store, StoreExt};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::cache::{Cache, ChangeKind, Delivery, Filter, Start, Watcher};
use crate::config::Config;

/// A cache that is hollow, and one that packs.
const FRUGAL: [(&str, bool); 2] = [("events", false), ("secrets", true)];

/// A cache over a store, and what selects the objects with the label `a`.
async fn cache(
    store: &Arc<MemoryStore>,
    (plural, pack_objects): (&str, bool),
    ring: usize,
) -> (Cache, Filter) {
    let kind = Kinds::builtin().find("", "v1", plural).unwrap().clone();
    let config = Config { watch_ring_bytes: ring, pack_objects, ..Config::default() };
    let cache = Cache::start(kind.clone(), "/x/".into(), store.clone(), &config, CancellationToken::new());
    cache.wait_ready().await.unwrap();
    let labels = LabelSelector::parse("a").unwrap();
    (cache, Filter { kind, prefix: "/x/".into(), labels, fields: <_>::default() })
}

/// Makes, relabels and deletes a few objects.
async fn churn(store: &MemoryStore, rng: &mut fastrand::Rng, changes: usize) -> Revision {
    for _ in 0..changes {
        let (key, label) = (format!("/x/{}", rng.u8(..16)), rng.choice(["a", "b"]).unwrap());
        let object = json!({"metadata": {"labels": {label: ""}}, "a": rng.u32(..), "b": "b".repeat(300)});
        match rng.u8(..4) {
            0 => drop(store.delete(key).await.unwrap()),
            _ => drop(store.put(key, object.to_string()).await.unwrap()),
        }
    }
    store.revision().await.unwrap()
}

fn told(watcher: &mut Watcher) -> Vec<(ChangeKind, Bytes)> {
    let all = std::iter::from_fn(|| watcher.initial().or_else(|| watcher.waiting().ok()));
    let change =
        |one| if let Delivery::Change(told) = one { Some((told.kind, told.entry.bytes())) } else { None };
    all.filter_map(change).collect()
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_any_revision_is_told_what_a_full_cache_tells() {
    for frugal in FRUGAL {
        let (store, mut rng) = (Arc::new(MemoryStore::new()), fastrand::Rng::with_seed(1));
        let first = churn(&store, &mut rng, 10).await;
        let (frugal, some) = cache(&store, frugal, 64 << 10).await;
        let (full, same) = cache(&store, ("secrets", false), 1 << 20).await;
        let (last, mut pairs) = (churn(&store, &mut rng, 60).await, Vec::new());
        frugal.wait_for(last).await.unwrap();
        assert!(matches!(frugal.watch(some.clone(), Start::After(first), false), Err(Error::Expired(_))));
        for after in first..=last {
            let ours = frugal.watch_after(some.clone(), after, false).await.unwrap();
            pairs.push((ours, full.watch(same.clone(), Start::After(after), false).unwrap()));
        }
        let end = churn(&store, &mut rng, 20).await;
        tokio::try_join!(frugal.wait_for(end), full.wait_for(end)).unwrap();
        for (ours, theirs) in &mut pairs {
            assert_eq!(Some(told(ours)), Some(told(theirs)).filter(|told| !told.is_empty()));
        }
        let [ours, theirs] = [&frugal, &full].map(|cache| (cache.sizes().objects, cache.sizes().bytes));
        assert_eq!(ours, theirs);
    }
}

#[tokio::test(start_paused = true)]
async fn a_past_that_is_forgotten_or_too_long_has_expired() {
    for (ring, is_compacted) in [(64 << 10, true), (2 << 10, false)] {
        let store = Arc::new(MemoryStore::new());
        let (hollow, some) = cache(&store, FRUGAL[0], ring).await;
        let last = churn(&store, &mut fastrand::Rng::with_seed(2), 60).await;
        hollow.wait_for(last).await.unwrap();
        if is_compacted {
            store.compact(last).await.unwrap();
        }
        assert!(matches!(hollow.watch_after(some, 2, false).await, Err(Error::Expired(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn narrow_watches_list_again_while_others_read_the_past() {
    let store = Arc::new(MemoryStore::new());
    let (packed, wide) = cache(&store, FRUGAL[1], 64 << 10).await;
    let narrow = Filter { fields: FieldSelector::parse("metadata.name=a").unwrap(), ..wide.clone() };
    packed.wait_for(churn(&store, &mut fastrand::Rng::with_seed(2), 60).await).await.unwrap();
    let others = packed.0.narrow_replays.acquire_many(super::NARROW_REPLAYS.try_into().unwrap()).await;
    assert!(matches!(packed.watch_after(narrow.clone(), 2, false).await, Err(Error::Expired(_))));
    assert!(packed.watch_after(wide, 2, false).await.is_ok());
    drop(others);
    let replays = async || packed.watch_after(narrow.clone(), 2, false).await.is_ok();
    assert_eq!([replays().await, replays().await, replays().await], [true, true, false], "each rests");
    tokio::time::sleep(super::NARROW_REST).await;
    assert!(replays().await);
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_an_unchanged_object_outlasts_a_restart() {
    let store = Arc::new(MemoryStore::new());
    let put = async |name: &str| {
        store.put(format!("/x/{name}"), json!({"metadata": {"name": name}}).to_string()).await.unwrap()
    };
    let [_, seen, changed] = [put("same").await, put("changed").await, put("changed").await];
    let (restarted, wide) = cache(&store, FRUGAL[1], 64 << 10).await;
    let watch = async |name: &str| {
        let fields = FieldSelector::parse(&format!("metadata.name={name}")).unwrap();
        restarted.watch_after(Filter { fields, labels: <_>::default(), ..wide.clone() }, seen, false).await
    };
    for name in ["changed", "absent"] {
        assert!(matches!(watch(name).await, Err(Error::Expired(_))), "{name}");
    }
    let mut same = watch("same").await.unwrap();
    store.compact(changed).await.unwrap();
    assert!(matches!(watch("same").await, Err(Error::Expired(_))), "as after a restore");
    restarted.wait_for(put("same").await).await.unwrap();
    assert!(matches!(told(&mut same)[..], [(ChangeKind::Modified, _)]));
}

#[tokio::test(start_paused = true)]
async fn the_history_grows_with_the_objects() {
    let store = Arc::new(MemoryStore::new());
    let (full, some) = cache(&store, ("secrets", false), 1).await;
    let mut last = 0;
    for number in 0..320 {
        last = store.put(format!("/x/{number}"), json!({"b": "b".repeat(2000)}).to_string()).await.unwrap();
    }
    full.wait_for(last).await.unwrap();
    let starts = |back: Revision| full.watch(some.clone(), Start::After(last - back), false).is_ok();
    assert_eq!([10, 30].map(starts), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_hollow_cache_holds_nothing_and_a_packed_one_no_whole_bytes() {
    let store = Arc::new(MemoryStore::new());
    let mut all = Vec::new();
    for kind in [FRUGAL[0], FRUGAL[1], ("secrets", false)] {
        all.push(cache(&store, kind, 1).await);
    }
    let (last, mut lists) = (churn(&store, &mut fastrand::Rng::with_seed(3), 60).await, Vec::new());
    for (cache, some) in &all {
        cache.wait_for(last).await.unwrap();
        lists.push(cache.list(some, 0).1.iter().map(|entry| entry.object()).collect::<Vec<_>>());
    }
    assert_eq!((lists[0].len(), &lists[1]), (0, &lists[2]));
    let shared = lists[1].iter().zip(&lists[2]).filter(|(a, b)| a.stored.as_ptr() == b.stored.as_ptr());
    assert!(shared.count() <= 1 && lists[1].len() > 2, "only the last change is at hand");
}

#[tokio::test(start_paused = true)]
async fn readers_of_the_store_share_what_is_the_same() {
    let store = Arc::new(MemoryStore::new());
    let (hollow, _) = cache(&store, FRUGAL[0], 1).await;
    let read = |key: &'static str, value: &str| {
        let (key, value) = (key.into(), json!({"metadata": {"name": value}}).to_string().into());
        hollow.read(KeyValue { key, value, mod_revision: 7, ..KeyValue::default() }).unwrap()
    };
    let first = read("/x/a", "a");
    assert!(Arc::ptr_eq(&first, &read("/x/a", "a")));
    // Of one transaction, and of a store that was restored.
    let other = read("/x/b", "a");
    assert!(other.key == "/x/b" && read("/x/b", "b").bytes() != other.bytes());
}

#[tokio::test(start_paused = true)]
async fn only_events_that_cannot_match_are_passed_over() {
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
        let filter = Filter { fields, ..cache(&store, FRUGAL[kind], 1).await.1 };
        assert_eq!(filter.sieve()(stored.as_bytes()), passes, "{selector} {stored}");
    }
}

#[tokio::test(start_paused = true)]
async fn whoever_knew_an_event_that_was_spoilt_and_deleted_has_to_list_again() {
    let store = Arc::new(MemoryStore::new());
    let (hollow, some) = cache(&store, FRUGAL[0], 64 << 10).await;
    let known = store.put("/x/a", r#"{"metadata":{"labels":{"a":""}}}"#).await.unwrap();
    store.put("/x/a", "spoilt").await.unwrap();
    store.delete("/x/a").await.unwrap();
    hollow.wait_fresh().await.unwrap();
    assert_eq!(hollow.sizes().objects, 0);
    assert!(matches!(hollow.watch_after(some, known, false).await, Err(Error::Expired(_))));
}
