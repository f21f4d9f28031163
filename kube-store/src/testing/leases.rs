//! Conformance checks for leases.

use std::assert_matches;
use std::time::Duration;

use super::next_events;
use crate::{
    Error, EventKind, LeaseRequest, LeaseResponse, Precondition, PutRequest, Store, StoreExt, WatchRequest,
};

pub(super) const LONG_TTL: Duration = Duration::from_secs(3600);
const SHORT_TTL: Duration = Duration::from_secs(2);
/// An ID that neither 32 bits nor a floating-point number can hold.
const LARGE_ID: i64 = (1 << 62) + 1;

pub(super) async fn grant(store: &impl Store, id: i64, ttl: Duration) -> i64 {
    match store.lease(LeaseRequest::Grant { id, ttl }).await.unwrap() {
        LeaseResponse::Granted { id, .. } => id,
        other => panic!("the response to `Grant` is `Granted`, not {other:?}"),
    }
}

pub(super) async fn attached_keys(store: &impl Store, id: i64) -> Vec<bytes::Bytes> {
    match store.lease(LeaseRequest::TimeToLive { id }).await.expect("a granted lease exists") {
        LeaseResponse::TimeToLive { granted, remaining, mut keys, .. } => {
            assert!(
                remaining <= granted && granted == LONG_TTL,
                "a lease has the granted TTL, of which no more remains"
            );
            // etcd returns the keys in no particular order.
            keys.sort();
            keys
        }
        other => panic!("the response to `TimeToLive` is `TimeToLive`, not {other:?}"),
    }
}

/// Puts a key whose lease expires soon.
pub(super) async fn put_expiring(store: &impl Store, key: &'static str) {
    // On a busy machine, or when a paused clock jumps, a lease can expire before the put.
    for _ in 0..5 {
        let id = grant(store, 0, SHORT_TTL).await;
        match store.put_with(PutRequest::new(key, "1").with_lease(id)).await {
            Ok(_) => return,
            Err(Error::Precondition(Precondition::LeaseNotFound(_))) => {}
            Err(error) => panic!("a put with a lease failed: {error}"),
        }
    }
    panic!("a lease does not expire before its TTL of {SHORT_TTL:?}");
}

pub(super) async fn keys_go_with_their_lease(store: &impl Store) {
    let id = grant(store, 0, LONG_TTL).await;
    assert!(id > 0, "for the ID 0, the store chooses a positive one");
    for key in ["a", "b"] {
        store.put_with(PutRequest::new(key, "1").with_lease(id)).await.unwrap();
    }
    assert_eq!(store.get("a").await.unwrap().unwrap().lease, id, "a key names its lease");
    assert_eq!(attached_keys(store, id).await, ["a", "b"], "a lease lists its keys");
    let mut watch = store.watch(WatchRequest::prefix("")).await.unwrap();
    let before = store.revision().await.unwrap();
    let revoked = store.lease(LeaseRequest::Revoke { id }).await.unwrap();
    assert_eq!(
        revoked,
        LeaseResponse::Revoked { revision: before + 1 },
        "revoking a lease with keys takes one revision"
    );
    let response = next_events(&mut watch).await;
    assert_eq!((response.revision, response.events.len()), (before + 1, 2), "all keys go in one revision");
    assert_eq!(store.get("a").await.unwrap(), None, "a revoked lease's keys are gone");
    for request in
        [LeaseRequest::Revoke { id }, LeaseRequest::KeepAlive { id }, LeaseRequest::TimeToLive { id }]
    {
        let result = store.lease(request).await;
        assert_matches!(
            result,
            Err(Error::Precondition(Precondition::LeaseNotFound(it))) if it == id,
            "a revoked lease is `LeaseNotFound`, with its ID"
        );
    }
}

pub(super) async fn rebinding_moves_a_key(store: &impl Store) {
    let one = grant(store, 0, LONG_TTL).await;
    let two = grant(store, 0, LONG_TTL).await;
    store.put_with(PutRequest::new("a", "1").with_lease(one)).await.unwrap();
    store.put_with(PutRequest { ignore_lease: true, ..PutRequest::new("a", "2") }).await.unwrap();
    assert_eq!(store.get("a").await.unwrap().unwrap().lease, one, "`ignore_lease` keeps the lease");
    store.put_with(PutRequest::new("a", "3").with_lease(two)).await.unwrap();
    assert_eq!(
        (attached_keys(store, one).await.len(), attached_keys(store, two).await.len()),
        (0, 1),
        "a put with another lease moves the key there"
    );
    store.put("a", "4").await.unwrap();
    assert!(attached_keys(store, two).await.is_empty(), "a put without a lease unbinds");
    for id in [one, two] {
        store.lease(LeaseRequest::Revoke { id }).await.unwrap();
    }
    assert_eq!(
        store.get("a").await.unwrap().map(|kv| kv.value),
        Some("4".into()),
        "a key outlives its former leases"
    );
}

pub(super) async fn are_kept_alive_and_listed(store: &impl Store) {
    assert_eq!(grant(store, 42, LONG_TTL).await, 42, "a grant uses the ID that it is given");
    let result = store.lease(LeaseRequest::Grant { id: 42, ttl: LONG_TTL }).await;
    assert_matches!(
        result,
        Err(Error::Precondition(Precondition::LeaseExists(42))),
        "granting an ID twice is `LeaseExists`"
    );

    let kept = store.lease(LeaseRequest::KeepAlive { id: 42 }).await.unwrap();
    assert_eq!(
        kept,
        LeaseResponse::KeptAlive { id: 42, ttl: LONG_TTL },
        "a keep-alive restarts the whole TTL"
    );

    grant(store, LARGE_ID, LONG_TTL).await;
    grant(store, 99, LONG_TTL / 2).await;
    let LeaseResponse::Leases(mut ids) = store.lease(LeaseRequest::List).await.unwrap() else {
        panic!("the response to `List` is `Leases`")
    };
    assert_eq!(ids.first(), Some(&99), "the lease that expires first is listed first");
    // Sort the lease IDs: two leases may expire at the same instant, so their order is unspecified.
    ids.sort_unstable();
    assert_eq!(ids, [42, 99, LARGE_ID], "all leases are listed, with their exact IDs");
    let result = store.lease(LeaseRequest::Grant { id: 0, ttl: Duration::ZERO }).await;
    assert_matches!(
        result,
        Err(Error::Invalid(_)),
        "a TTL of zero is invalid: call `LeaseRequest::validate`"
    );
}

pub(super) async fn expire(store: &impl Store) {
    let mut watch = store.watch(WatchRequest::key("a")).await.unwrap();
    put_expiring(store, "a").await;
    assert_eq!(next_events(&mut watch).await.events[0].kind, EventKind::Put, "the put is reported first");
    assert_eq!(next_events(&mut watch).await.events[0].kind, EventKind::Delete, "an expiry is a delete");
    assert_eq!(store.get("a").await.unwrap(), None, "an expired lease's keys are gone");
}
