//! Conformance checks for large, binary and numerous keys and values.

use bytes::Bytes;

use super::{keys, next_events};
use crate::{
    Compare, DeleteRequest, KeyValue, PutRequest, RangeRequest, Store, StoreExt, TxnRequest, WatchRequest,
};

pub(super) async fn large_values_are_kept(store: &impl Store) {
    // Random letters neither compress well nor depend on an encoding.
    let mut rng = fastrand::Rng::with_seed(1);
    let value: Bytes = (0..1 << 20).map(|_| rng.u8(b'a'..=b'z')).collect();
    check_round_trip(store, "large", value).await;
}

pub(super) async fn binary_values_are_kept(store: &impl Store) {
    check_round_trip(store, "every byte", (0..=u8::MAX).collect()).await;
    check_round_trip(store, "padded", Bytes::from_static(b" x \0 ")).await;
    check_round_trip(store, "number", Bytes::from_static(b"007")).await;
    check_round_trip(store, "json", Bytes::from_static(br#"{"b": 1.0,"a":"\u0041"}"#)).await;
    check_round_trip(store, "empty", Bytes::new()).await;
}

/// Checks that `value` comes back unchanged on each way out of the store.
async fn check_round_trip(store: &impl Store, key: &'static str, value: Bytes) {
    let mut watch = store.watch(WatchRequest::key(key)).await.unwrap();
    store.put(key, value.clone()).await.expect("the store accepts the value");

    let read = store.get(key).await.unwrap();
    assert_value("a range", key, read.as_ref(), &value);
    let watched = next_events(&mut watch).await;
    assert_value("a watch event", key, Some(&watched.events[0].kv), &value);

    let longer = Bytes::from([&value[..], b" "].concat());
    for (given, holds) in [(value.clone(), true), (longer, false)] {
        let txn = TxnRequest::default().when(Compare::value_eq(key, given));
        assert_eq!(
            store.txn(txn).await.unwrap().succeeded,
            holds,
            "a comparison reads every byte of {key:?}"
        );
    }

    let deleted = store.delete_with(DeleteRequest::key(key).with_prev()).await.unwrap();
    assert_value("a delete with `prev_kv`", key, deleted.prev.first(), &value);
}

/// Asserts that `source` returned the expected value. Unlike `assert_eq!`, this does not print large values.
fn assert_value(source: &str, key: &str, found: Option<&KeyValue>, expected: &Bytes) {
    let Some(KeyValue { value, .. }) = found else { panic!("{source} lacks the key {key:?}") };
    let equal_bytes = value.iter().zip(expected).take_while(|(found, put)| found == put).count();
    assert!(
        value == expected,
        "{source} has another value of {key:?}: {} bytes for {}, which differ from byte {equal_bytes} on",
        value.len(),
        expected.len(),
    );
}

pub(super) async fn keys_are_byte_strings(store: &impl Store) {
    // Collations ignore case, punctuation or trailing spaces, and indexes cover only the start of a long key.
    let short: [&[u8]; 13] = [
        b"B",
        b"a",
        b"a\0",
        b"a\0b",
        b"a ",
        b"a-c",
        b"a/b",
        b"a10",
        b"a9",
        b"ab",
        b"a\x80",
        b"a\xc3\xa9",
        b"b",
    ];
    let mut ordered: Vec<Bytes> = short.into_iter().map(Bytes::from_static).collect();
    for last in ["1", "2"] {
        ordered.push(("c".repeat(900) + last).into());
    }
    ordered.push(Bytes::from_static(b"\xff\xff"));

    for key in ordered.iter().rev() {
        store.put(key.clone(), "x").await.expect("the store accepts any key that is not empty");
    }
    let listed: Vec<Bytes> = store.list("").await.unwrap().kvs.into_iter().map(|kv| kv.key).collect();
    assert_eq!(listed, ordered, "all keys are distinct, and listed in the order of their bytes");
}

pub(super) async fn prefixes_have_no_wildcards(store: &impl Store) {
    let prefixes: [&[u8]; 10] = [b"a%", b"a_", b"a*", b"a?", b"a.", b"a[b]", b"a\\", b"ab", b"AB", b"a\xff"];
    let key_under = |prefix: &[u8]| Bytes::from([prefix, b"\xff/1"].concat());
    for prefix in prefixes {
        store.put(key_under(prefix), "x").await.unwrap();
    }
    for prefix in prefixes {
        let listed = keys(&store.list(prefix).await.unwrap().kvs);
        let expected = key_under(prefix).escape_ascii().to_string();
        assert_eq!(listed, [expected], "the keys under the prefix \"{}\"", prefix.escape_ascii());
    }
}

pub(super) async fn numerous_keys_are_all_returned(store: &impl Store) {
    // Together they exceed the usual page of a database, 1,000 rows or 1 MiB, which then ends within a revision.
    const TXNS: usize = 34;
    const PUTS: usize = 75;
    const KEYS: usize = TXNS * PUTS;
    let value = Bytes::from("x".repeat(500));
    let first = store.revision().await.unwrap() + 1;
    for txn in 0..TXNS {
        let puts = (0..PUTS).map(|n| PutRequest::new(format!("/n/{txn:02}/{n:02}"), value.clone()).into());
        store.txn(TxnRequest::of(puts)).await.unwrap();
    }

    for (limit, expected) in [(0, KEYS), (KEYS - 1, KEYS - 1)] {
        let listed = store.range(RangeRequest::prefix("/n/").with_limit(limit)).await.unwrap();
        assert_eq!(listed.kvs.len(), expected, "the keys that a range with limit {limit} returns of {KEYS}");
        assert_eq!(listed.more, expected < KEYS, "`more` says whether the request's limit left keys out");
        assert_eq!(listed.count, KEYS as u64, "`count` is the number of all keys in the range");
    }

    let mut watch = store.watch(WatchRequest::prefix("/n/").from_revision(first)).await.unwrap();
    for revision in (first..).take(TXNS) {
        let response = next_events(&mut watch).await;
        let found = (response.revision, response.events.len());
        assert_eq!(
            found,
            (revision, PUTS),
            "a watch from the past reports each revision with all its events"
        );
    }

    let deleted = store.delete_with(DeleteRequest::prefix("/n/")).await.unwrap();
    assert_eq!(deleted.deleted, KEYS as u64, "a delete removes all keys in its range");
    assert_eq!(next_events(&mut watch).await.events.len(), KEYS, "one response has all events of a delete");
}
