//! Conformance checks for range requests.

use super::keys;
use crate::{KeyRange, PutRequest, RangeRequest, SortOrder, SortTarget, Store, StoreExt};

pub(super) async fn counters_follow_a_key(store: &impl Store) {
    let empty = store.revision().await.unwrap();
    assert_eq!(store.get("a").await.unwrap(), None, "the suite needs an empty store");
    let created = store.put("a", "1").await.unwrap();
    assert_eq!(created, empty + 1, "a put takes the next revision");
    store.put("other", "x").await.unwrap();
    let changed = store.put("a", "2").await.unwrap();
    let kv = store.get("a").await.unwrap().unwrap();
    assert_eq!(
        (kv.create_revision, kv.mod_revision, kv.version, kv.lease),
        (created, changed, 2, 0),
        "an overwrite keeps the create revision, and sets the mod revision, the version and the lease"
    );
    assert_eq!(
        (kv.key.as_ref(), kv.value.as_ref()),
        (&b"a"[..], &b"2"[..]),
        "a read returns the key with its last value"
    );

    let put = store.put_with(PutRequest::new("a", "3").with_prev()).await.unwrap();
    assert_eq!(put.prev, Some(kv), "a put with `prev_kv` returns the pair that it overwrote");

    let deleted = store.delete("a").await.unwrap();
    assert_eq!(
        (deleted.deleted, deleted.revision),
        (1, changed + 2),
        "a delete counts its keys, and takes the next revision"
    );
    let nothing = store.delete("a").await.unwrap();
    assert_eq!((nothing.deleted, nothing.revision), (0, changed + 2), "deleting nothing makes no revision");

    let again = store.put("a", "4").await.unwrap();
    let kv = store.get("a").await.unwrap().unwrap();
    assert_eq!((kv.create_revision, kv.version), (again, 1), "a key that comes back starts again");
}

pub(super) async fn selects_what_is_asked(store: &impl Store) {
    for (key, value) in [("a", "3"), ("ab", "1"), ("b", "2"), ("ab", "4"), ("c", "0")] {
        store.put(key, value).await.unwrap();
    }
    let first = store.get("a").await.unwrap().unwrap().mod_revision;
    let all = RangeRequest::default();
    for (request, expected) in [
        (RangeRequest::key("a"), vec!["a"]),
        (RangeRequest::prefix("a"), vec!["a", "ab"]),
        (RangeRequest::new(KeyRange::Range("ab".into(), "c".into())), vec!["ab", "b"]),
        (RangeRequest::new(KeyRange::Range("c".into(), "a".into())), vec![]),
        (RangeRequest::new(KeyRange::From("b".into())), vec!["b", "c"]),
        (all.clone(), vec!["a", "ab", "b", "c"]),
        (all.clone().sorted(SortTarget::Key, SortOrder::Descending), vec!["c", "b", "ab", "a"]),
        (all.clone().sorted(SortTarget::Value, SortOrder::Ascending), vec!["c", "b", "a", "ab"]),
        (all.clone().sorted(SortTarget::Value, SortOrder::Ascending).keys_only(), vec!["c", "b", "a", "ab"]),
        (all.clone().sorted(SortTarget::ModRevision, SortOrder::Descending).with_limit(2), vec!["c", "ab"]),
        (all.clone().sorted(SortTarget::CreateRevision, SortOrder::Descending).with_limit(2), vec!["c", "b"]),
        (all.clone().sorted(SortTarget::Version, SortOrder::Descending).with_limit(1), vec!["ab"]),
        (RangeRequest { min_mod_revision: first + 3, ..all.clone() }, vec!["ab", "c"]),
        (RangeRequest { max_mod_revision: first, ..all.clone() }, vec!["a"]),
        (RangeRequest { min_create_revision: first + 4, ..all.clone() }, vec!["c"]),
        (RangeRequest { max_create_revision: first + 1, ..all.clone() }, vec!["a", "ab"]),
    ] {
        let response = store.range(request.clone()).await.unwrap();
        assert_eq!(keys(&response.kvs), expected, "the keys of {request:?}");
    }
    let keys_only = store.range(all.clone().keys_only()).await.unwrap();
    assert!(
        keys_only.kvs.iter().all(|kv| kv.value.is_empty() && kv.mod_revision > 0),
        "`keys_only` leaves out the values, and nothing else"
    );
    let count = store.range(all.count_only()).await.unwrap();
    assert_eq!(
        (count.kvs.len(), count.count, count.more),
        (0, 4, false),
        "`count_only` returns no keys, their count, and no `more`"
    );
}

pub(super) async fn pages_are_one_snapshot(store: &impl Store) {
    for n in 0..10 {
        store.put(format!("/p/{n}"), "x").await.unwrap();
    }
    let first = store.list_page("/p/", None, 4, None).await.unwrap();
    assert_eq!(
        (first.kvs.len(), first.more, first.count),
        (4, true, 10),
        "a page has `limit` keys, `more`, and the count of the whole range"
    );

    // Both changes fall into a later page, which must not show them.
    store.delete("/p/5").await.unwrap();
    store.put("/p/55", "new").await.unwrap();

    // The bound ends the loop even if the store always reports `more`.
    let mut seen = keys(&first.kvs);
    let mut page = first.clone();
    while page.more && seen.len() <= 10 {
        let after = page.kvs.last().expect("a page with `more` has keys").key.clone();
        page = store.list_page("/p/", Some(after), 4, Some(first.revision)).await.unwrap();
        seen.extend(keys(&page.kvs));
    }
    assert_eq!(
        seen,
        (0..10).map(|n| format!("/p/{n}")).collect::<Vec<_>>(),
        "the pages have the keys of the first page's revision"
    );
    let exact = store.list_page("/p/", None, 10, None).await.unwrap();
    assert!(!exact.more, "a limit that just suffices leaves nothing");
}
