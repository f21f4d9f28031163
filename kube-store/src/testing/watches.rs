//! Conformance checks for watches.

use std::assert_matches;
use std::sync::Arc;

use futures::StreamExt;
use tokio::task::JoinSet;

use super::{next_events, next_response};
use crate::{
    DeleteRequest, Error, EventFilter, EventKind, KeyRange, PutRequest, Store, StoreExt, TxnRequest,
    WatchRequest,
};

pub(super) async fn reports_in_order(store: &impl Store) {
    store.put("/w/a", "0").await.unwrap();
    let mut watch = store.watch(WatchRequest::prefix("/w/").with_prev()).await.unwrap();
    assert_eq!(
        watch.revision(),
        store.revision().await.unwrap(),
        "a watch knows the revision at which it was established"
    );

    let first = store.put("/w/a", "1").await.unwrap();
    store.put("/other", "x").await.unwrap();
    let third = store.delete("/w/a").await.unwrap().revision;

    let put = next_events(&mut watch).await;
    assert_eq!(
        (put.revision, put.events.len()),
        (first, 1),
        "without a start revision, a watch begins with the next change"
    );
    assert_eq!(put.events[0].kind, EventKind::Put, "an overwrite is a put event");
    assert_eq!(
        (put.events[0].kv.value.as_ref(), put.events[0].kv.version),
        (&b"1"[..], 2),
        "a put event has the new value and version"
    );
    assert_eq!(
        put.events[0].prev.as_ref().map(|kv| kv.value.clone()),
        Some("0".into()),
        "with `prev_kv`, a put event has the previous value"
    );
    let delete = next_events(&mut watch).await;
    assert_eq!(
        (delete.revision, delete.events[0].kind),
        (third, EventKind::Delete),
        "a delete is reported, and a change outside the range is not"
    );
    let kv = &delete.events[0].kv;
    assert_eq!(
        (kv.key.as_ref(), kv.mod_revision, kv.version, kv.value.len()),
        (&b"/w/a"[..], third, 0, 0),
        "a delete event has the key and its own revision, but no version or value"
    );
    assert_eq!(
        delete.events[0].prev.as_ref().map(|kv| kv.value.clone()),
        Some("1".into()),
        "with `prev_kv`, a delete event has the deleted value"
    );
}

pub(super) async fn starts_where_told(store: &impl Store) {
    let first = store.put("a", "1").await.unwrap();
    store.put("a", "2").await.unwrap();
    let mut past = store.watch(WatchRequest::key("a").from_revision(first)).await.unwrap();
    let mut ahead = store.watch(WatchRequest::key("a").from_revision(first + 3)).await.unwrap();
    for revision in first..first + 2 {
        let response = next_events(&mut past).await;
        assert_eq!(
            response.revision, revision,
            "a watch from the past reports each revision, beginning with its start"
        );
        assert_eq!(response.events[0].prev, None, "previous values come only when asked for");
    }

    store.put("a", "3").await.unwrap();
    store.put("a", "4").await.unwrap();
    assert_eq!(next_events(&mut past).await.revision, first + 2, "new changes follow the past ones");
    assert_eq!(next_events(&mut ahead).await.revision, first + 3, "a watch from the future waits for it");

    store.compact(first + 2).await.unwrap();
    let result = store.watch(WatchRequest::key("a").from_revision(first + 1)).await;
    assert_matches!(
        result,
        Err(Error::Compacted { compacted }) if compacted == first + 2,
        "a watch from before the compacted revision is `Compacted`, with that revision"
    );
    let mut kept = store.watch(WatchRequest::key("a").from_revision(first + 2)).await.unwrap();
    assert_eq!(
        next_events(&mut kept).await.events[0].kv.value,
        "3",
        "a watch can start at the compacted revision"
    );
}

pub(super) async fn one_revision_is_one_response(store: &impl Store) {
    let mut watch = store.watch(WatchRequest::prefix("/m/")).await.unwrap();
    let puts = (0..50).map(|n| PutRequest::new(format!("/m/{n:02}"), "x").into());
    let revision = store.txn(TxnRequest::of(puts)).await.unwrap().revision;
    let all = next_events(&mut watch).await;
    assert_eq!((all.revision, all.events.len()), (revision, 50), "the puts of one transaction come together");
    assert!(
        all.events.is_sorted_by_key(|event| event.kv.key.clone()),
        "events are in the order of the transaction"
    );
    store.delete_with(DeleteRequest::prefix("/m/")).await.unwrap();
    let all = next_events(&mut watch).await;
    assert_eq!(
        (all.revision, all.events.len()),
        (revision + 1, 50),
        "the deletes of one range come together"
    );
}

pub(super) async fn filters(store: &impl Store) {
    let only = |filter| WatchRequest { filter, ..WatchRequest::new(KeyRange::All) };
    let mut puts = store.watch(only(EventFilter::PutsOnly)).await.unwrap();
    let mut deletes = store.watch(only(EventFilter::DeletesOnly)).await.unwrap();
    store.put("a", "1").await.unwrap();
    store.delete("a").await.unwrap();
    let last = store.put("b", "1").await.unwrap();
    assert_eq!(next_events(&mut puts).await.revision, last - 2, "`PutsOnly` reports puts");
    assert_eq!(next_events(&mut puts).await.revision, last, "`PutsOnly` leaves out deletes");
    assert_eq!(next_events(&mut deletes).await.revision, last - 1, "`DeletesOnly` leaves out puts");
}

pub(super) async fn progress_follows_everything_before(store: &impl Store) {
    let mut watch = store.watch(WatchRequest::key("a")).await.unwrap();
    let put = store.put("a", "1").await.unwrap();
    let last = store.put("elsewhere", "1").await.unwrap();
    watch.progress().request();
    let mut seen = Vec::new();
    while seen.last().is_none_or(|(revision, _)| *revision < last) {
        let response = next_response(&mut watch).await;
        seen.push((response.revision, response.events.len()));
    }
    assert_eq!(seen.iter().find(|(_, events)| *events > 0), Some(&(put, 1)), "events come before the report");
    assert_eq!(
        seen.last(),
        Some(&(last, 0)),
        "a progress notification has the current revision, even if the watched keys are older"
    );
}

pub(super) async fn slow_reader_gets_no_gap(store: &impl Store) {
    // That many revisions overflow the usual bounded channel.
    const PUTS: i64 = 300;
    let mut watch = store.watch(WatchRequest::key("a")).await.unwrap();
    let first = store.revision().await.unwrap() + 1;
    for _ in 0..PUTS {
        store.put("a", "x").await.unwrap();
    }
    store.compact(first + PUTS - 1).await.unwrap();

    let mut expected = first;
    while expected < first + PUTS {
        match watch.next().await.expect("a watch does not end without an error") {
            Ok(response) if response.events.is_empty() => {}
            Ok(response) => {
                assert_eq!(response.revision, expected, "a watch skips no revision, even if it is compacted");
                expected += 1;
            }
            Err(Error::Compacted { .. } | Error::WatcherTooSlow) => return,
            Err(error) => {
                panic!("a slow watch ends with `Compacted` or `WatcherTooSlow`, not with {error:?}")
            }
        }
    }
}

pub(super) async fn loses_nothing_under_load(store: &Arc<dyn Store>) {
    const WRITERS: usize = 6;
    const PUTS: usize = 40;
    let start = store.revision().await.unwrap() + 1;
    let end = start + (WRITERS * PUTS) as i64;

    let mut tasks = JoinSet::new();
    for writer in 0..WRITERS {
        let store = store.clone();
        tasks.spawn(async move {
            for n in 0..PUTS {
                store.put(format!("/load/{}", (writer + n) % 5), n.to_string()).await.unwrap();
                tokio::task::yield_now().await;
            }
        });
    }
    for watcher in 0..WRITERS {
        let store = store.clone();
        tasks.spawn(async move {
            // Stagger the watchers, so that each starts at a different point of the writes.
            for _ in 0..watcher * 7 {
                tokio::task::yield_now().await;
            }
            let request = WatchRequest::prefix("/load/").from_revision(start);
            let mut watch = store.watch(request).await.unwrap();
            for revision in start..end {
                let response = next_events(&mut watch).await;
                let found = (response.revision, response.events.len());
                assert_eq!(found, (revision, 1), "a watch that starts during writes skips and repeats none");
            }
        });
    }
    tasks.join_all().await;
}
