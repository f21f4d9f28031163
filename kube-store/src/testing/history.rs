//! Conformance checks for reads at old revisions and for compaction.

use std::assert_matches;

use crate::{DeleteRequest, Error, RangeRequest, Store, StoreExt, TxnRequest, WatchRequest};

async fn value_at(store: &impl Store, key: &'static str, revision: i64) -> Result<Option<String>, Error> {
    let kv = store.range(RangeRequest::key(key).at_revision(revision)).await?.kvs.pop();
    Ok(kv.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()))
}

pub(super) async fn old_revisions_stay_until_compacted(store: &impl Store) {
    let first = store.put("a", "1").await.unwrap();
    store.put("a", "2").await.unwrap();
    store.delete("a").await.unwrap();
    let last = store.put("a", "3").await.unwrap();
    for (revision, value) in
        [(first, Some("1")), (first + 1, Some("2")), (first + 2, None), (last, Some("3"))]
    {
        assert_eq!(
            value_at(store, "a", revision).await.unwrap().as_deref(),
            value,
            "the value at revision {revision}"
        );
    }
    let result = value_at(store, "a", last + 1).await;
    assert_matches!(
        result,
        Err(Error::FutureRevision { requested, current }) if (requested, current) == (last + 1, last),
        "a read in the future is `FutureRevision`, with both revisions"
    );
    store.compact(first + 1).await.unwrap();
    for (revision, value) in [(first + 1, Some("2")), (first + 2, None), (last, Some("3"))] {
        assert_eq!(
            value_at(store, "a", revision).await.unwrap().as_deref(),
            value,
            "the value at revision {revision}, after a compaction that keeps it"
        );
    }
    store.compact(last).await.unwrap();
    assert_eq!(
        value_at(store, "a", last).await.unwrap().as_deref(),
        Some("3"),
        "the compacted revision itself can be read"
    );
    assert_eq!(
        store.get("a").await.unwrap().unwrap().version,
        1,
        "a key that was created again has version 1"
    );
}

pub(super) async fn compaction_names_its_revision(store: &impl Store) {
    for n in 0..5 {
        store.put("a", n.to_string()).await.unwrap();
    }
    let last = store.revision().await.unwrap();
    let at = last - 2;
    store.compact(at).await.unwrap();
    let result = value_at(store, "a", at - 1).await;
    assert_matches!(
        result,
        Err(Error::Compacted { compacted }) if compacted == at,
        "a read before the compacted revision is `Compacted`, with that revision"
    );

    let compacted_read = RangeRequest::key("a").at_revision(at - 1);
    let result = store.txn(TxnRequest::of([compacted_read.into(), DeleteRequest::key("a").into()])).await;
    assert_matches!(
        result,
        Err(Error::Compacted { compacted }) if compacted == at,
        "a range in a transaction is refused too"
    );

    let result = store.compact(at).await;
    assert_matches!(
        result,
        Err(Error::Compacted { compacted }) if compacted == at,
        "compacting a revision twice is `Compacted`"
    );
    let result = store.compact(last + 1).await;
    assert_matches!(
        result,
        Err(Error::FutureRevision { .. }),
        "compacting a future revision is `FutureRevision`"
    );
    let reported = store.status().await.unwrap().compacted;
    assert!(
        reported == at || reported == 0,
        "the status has the compacted revision {at} or 0, not {reported}"
    );
}

pub(super) async fn compaction_keeps_current_state(store: &impl Store) {
    store.put("old", "1").await.unwrap();
    store.put("old", "2").await.unwrap();
    store.put("deleted", "1").await.unwrap();
    let last = store.delete("deleted").await.unwrap().revision;
    let before = store.list("").await.unwrap().kvs;

    store.compact(last).await.unwrap();
    assert_eq!(store.list("").await.unwrap().kvs, before, "keys last written before the compaction stay");
    assert_eq!(store.put("new", "1").await.unwrap(), last + 1, "no revision is used twice");
}

pub(super) async fn raised_revision_keeps_keys_and_compacts(store: &impl Store) {
    let written = store.put("a", "1").await.unwrap();
    let Some(maintenance) = store.maintenance() else { return };

    // A restore raises the revision to the time in microseconds.
    let raised = written + 1_800_000_000_000_000;
    if !maintenance.can_raise_revision() {
        let result = maintenance.raise_revision(raised).await;
        assert_matches!(result, Err(_), "`raise_revision` fails unless `can_raise_revision` is true");
        return;
    }

    maintenance.raise_revision(written - 1).await.unwrap();
    assert_eq!(store.revision().await.unwrap(), written, "a revision is never lowered");
    maintenance.raise_revision(raised).await.unwrap();
    assert_eq!(store.revision().await.unwrap(), raised, "the store is at the raised revision");

    assert_eq!(store.get("a").await.unwrap().unwrap().mod_revision, written, "keys keep their revisions");
    let result = value_at(store, "a", raised - 1).await;
    assert_matches!(
        result,
        Err(Error::Compacted { compacted }) if compacted == raised,
        "the skipped revisions count as compacted"
    );

    assert_eq!(store.put("a", "2").await.unwrap(), raised + 1, "the next put follows the raised revision");
    assert_eq!(
        value_at(store, "a", raised).await.unwrap().as_deref(),
        Some("1"),
        "the raised revision can be read"
    );
    let mut watch = store.watch(WatchRequest::prefix("a").from_revision(raised)).await.unwrap();
    assert_eq!(
        super::next_events(&mut watch).await.revision,
        raised + 1,
        "a watch can start at the raised revision"
    );
}
