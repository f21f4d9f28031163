//! Conformance checks for a store that is closed and opened again.

use std::assert_matches;

use super::database::{Database, open};
use super::leases::{LONG_TTL, attached_keys, grant, put_expiring};
use super::next_events;
use crate::{Error, EventKind, PutRequest, RangeRequest, Store, StoreExt, WatchRequest};

async fn reopen<D: Database>(database: &D, store: D::Store) -> D::Store {
    database.close(store).await;
    open(database).await
}

pub(super) async fn keeps_keys(database: &impl Database) {
    let store = open(database).await;
    store.put("deleted", "1").await.unwrap();
    store.put("changed", "1").await.unwrap();
    store.put("changed", "2").await.unwrap();
    store.delete("deleted").await.unwrap();
    store.put(&b"binary\0\xff"[..], &b"\xff\0\x80"[..]).await.unwrap();
    let before = store.list("").await.unwrap().kvs;

    let store = reopen(database, store).await;
    assert_eq!(store.list("").await.unwrap().kvs, before, "the keys after and before reopening");
}

pub(super) async fn keeps_revision(database: &impl Database) {
    let store = open(database).await;
    store.put("a", "1").await.unwrap();
    let last = store.delete("a").await.unwrap().revision;
    store.compact(last).await.unwrap();

    let store = reopen(database, store).await;
    assert_eq!(store.revision().await.unwrap(), last, "the revision of a compacted delete is kept");
    assert_eq!(store.put("b", "1").await.unwrap(), last + 1, "no revision is used twice");
}

pub(super) async fn keeps_history(database: &impl Database) {
    let store = open(database).await;
    let first = store.put("a", "1").await.unwrap();
    let second = store.put("a", "2").await.unwrap();
    let third = store.put("a", "3").await.unwrap();
    store.compact(second).await.unwrap();

    let store = reopen(database, store).await;
    let read = store.range(RangeRequest::key("a").at_revision(first)).await;
    assert_matches!(read, Err(Error::Compacted { .. }), "a compacted revision stays compacted");

    let last = store.put("a", "4").await.unwrap();
    let watch = store.watch(WatchRequest::key("a").from_revision(third)).await;
    if let Err(Error::Compacted { .. }) = watch {
        return;
    }
    let mut watch = watch.unwrap();
    for revision in [third, last] {
        assert_eq!(next_events(&mut watch).await.revision, revision, "a resumed watch skips no revision");
    }
}

pub(super) async fn keeps_leases(database: &impl Database) {
    let store = open(database).await;
    let id = grant(&store, 0, LONG_TTL).await;
    store.put_with(PutRequest::new("kept", "1").with_lease(id)).await.unwrap();
    put_expiring(&store, "expiring").await;

    let store = reopen(database, store).await;
    assert_eq!(attached_keys(&store, id).await, ["kept"], "a lease keeps its keys");

    // The key may have expired before the watch began.
    let mut watch = store.watch(WatchRequest::key("expiring")).await.unwrap();
    if store.get("expiring").await.unwrap().is_some() {
        assert_eq!(next_events(&mut watch).await.events[0].kind, EventKind::Delete, "an expiry is a delete");
    }
}
