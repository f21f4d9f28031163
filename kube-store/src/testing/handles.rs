//! Conformance checks for two handles on the same data.

use std::assert_matches;
use std::sync::Arc;

use super::database::{Database, open};
use super::leases::{LONG_TTL, attached_keys, grant};
use super::next_events;
use super::txns::increment_concurrently;
use crate::{Error, LeaseRequest, PutRequest, RangeRequest, Store, StoreExt, WatchRequest};

async fn open_two(database: &impl Database) -> [Arc<dyn Store>; 2] {
    let one = open(database).await;
    let two = open(database).await;
    [Arc::new(one), Arc::new(two)]
}

pub(super) async fn share_revisions(database: &impl Database) {
    let [one, two] = open_two(database).await;
    let mut last = one.revision().await.unwrap();
    for (writer, reader) in [(&one, &two), (&two, &one), (&one, &two), (&two, &one)] {
        last += 1;
        assert_eq!(
            writer.put("a", "x").await.unwrap(),
            last,
            "a put takes the revision after any handle's last"
        );

        let read = reader.range(RangeRequest::key("a")).await.unwrap();
        let seen = read.kvs.first().map(|kv| kv.mod_revision);
        assert_eq!(seen, Some(last), "a read sees the put that another handle has completed");
        assert_eq!(read.revision, last, "a response has the newest revision of any handle");
    }
}

pub(super) async fn share_watches(database: &impl Database) {
    let [one, two] = open_two(database).await;
    let mut watch = one.watch(WatchRequest::key("a")).await.unwrap();
    let mut written = Vec::new();
    for writer in [&two, &one, &two] {
        written.push(writer.put("a", "x").await.unwrap());
    }
    for revision in written {
        assert_eq!(next_events(&mut watch).await.revision, revision, "a watch skips no handle's write");
    }
}

pub(super) async fn share_compaction(database: &impl Database) {
    let [one, two] = open_two(database).await;
    let first = one.put("a", "1").await.unwrap();
    let second = one.put("a", "2").await.unwrap();
    one.compact(second).await.unwrap();

    let read = two.range(RangeRequest::key("a").at_revision(first)).await;
    assert_matches!(
        read,
        Err(Error::Compacted { .. }),
        "another handle refuses to read a compacted revision"
    );
    let watch = two.watch(WatchRequest::key("a").from_revision(first)).await;
    assert_matches!(watch, Err(Error::Compacted { .. }), "another handle refuses to watch from it");
}

pub(super) async fn share_leases(database: &impl Database) {
    let [one, two] = open_two(database).await;
    let id = grant(&one, 0, LONG_TTL).await;
    assert_ne!(grant(&two, 0, LONG_TTL).await, id, "two handles choose different lease IDs");

    two.put_with(PutRequest::new("a", "1").with_lease(id)).await.expect("any handle can attach a key");
    assert_eq!(attached_keys(&one, id).await, ["a"], "a lease has the keys that any handle attached");
    two.lease(LeaseRequest::Revoke { id }).await.expect("any handle can revoke a lease");
    assert_eq!(one.get("a").await.unwrap(), None, "a revocation deletes the keys for all handles");
}

pub(super) async fn lose_no_update(database: &impl Database) {
    increment_concurrently(&open_two(database).await).await;
}
