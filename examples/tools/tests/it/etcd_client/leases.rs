//! Tests etcd leases, and the lock and election APIs built on them.

use etcd_client::{
    Client, Error, GetOptions, LeaseGrantOptions, LeaseTimeToLiveOptions, LockOptions, ProclaimOptions,
    PutOptions, ResignOptions,
};
use test_support::Deadline;

use super::{StoreProcess, error_message, key_values};

async fn grant_lease(client: &mut Client) -> i64 {
    client.lease_grant(600, None).await.unwrap().id()
}

/// Waits until exactly `keys` keys have the given prefix.
async fn wait_for_key_count(client: &mut Client, prefix: &str, keys: i64) {
    let count = Some(GetOptions::new().with_prefix().with_count_only());
    let deadline = Deadline::start();
    while client.get(prefix, count.clone()).await.unwrap().count() != keys {
        deadline.sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn lease_revocation_deletes_attached_keys() {
    let server = StoreProcess::start().await;
    let mut client = server.client().await;
    let granted = client.lease_grant(600, Some(LeaseGrantOptions::new().with_id(42))).await.unwrap();
    assert_eq!((granted.id(), granted.ttl()), (42, 600));
    let again = client.lease_grant(600, Some(LeaseGrantOptions::new().with_id(42))).await;
    assert_eq!(error_message(again), "etcdserver: lease already exists");
    let other = grant_lease(&mut client).await;
    client.put("leased", "1", Some(PutOptions::new().with_lease(42))).await.unwrap();
    let time_to_live =
        client.lease_time_to_live(42, Some(LeaseTimeToLiveOptions::new().with_keys())).await.unwrap();
    assert_eq!((time_to_live.granted_ttl(), time_to_live.keys()), (600, &[b"leased".to_vec()][..]));
    assert!((500..=600).contains(&time_to_live.ttl()), "{}", time_to_live.ttl());
    let mut all: Vec<_> = client.leases().await.unwrap().leases().iter().map(|lease| lease.id()).collect();
    all.sort_unstable();
    let mut expected = vec![42, other];
    expected.sort_unstable();
    assert_eq!(all, expected);
    let (mut keeper, mut keep_alive_responses) = client.lease_keep_alive(42).await.unwrap();
    keeper.keep_alive().await.unwrap();
    let response = keep_alive_responses.message().await.unwrap().unwrap();
    assert_eq!((response.id(), response.ttl()), (42, 600));
    client.lease_revoke(42).await.unwrap();
    assert_eq!(client.get("leased", None).await.unwrap().count(), 0);
    assert_eq!(client.lease_time_to_live(42, None).await.unwrap().ttl(), -1);
    assert_eq!(error_message(client.lease_revoke(42).await), "etcdserver: requested lease not found");
    let late = client.lease_keep_alive(42).await;
    assert!(matches!(late, Err(Error::LeaseKeepAliveError(_))), "{:?}", late.err());
    let put = client.put("leased", "1", Some(PutOptions::new().with_lease(42))).await;
    assert_eq!(error_message(put), "etcdserver: requested lease not found");
}

#[tokio::test]
async fn lock_passes_to_next_waiter_on_unlock() {
    let server = StoreProcess::start().await;
    let mut client = server.client().await;
    let first = grant_lease(&mut client).await;
    let second = grant_lease(&mut client).await;
    let held = client.lock("l", Some(LockOptions::new().with_lease(first))).await.unwrap();
    assert_eq!(held.key(), format!("l/{first:x}").as_bytes());
    let mut other = client.clone();
    let waiting =
        tokio::spawn(async move { other.lock("l", Some(LockOptions::new().with_lease(second))).await });
    wait_for_key_count(&mut client, "l/", 2).await;
    assert!(!waiting.is_finished());
    client.unlock(held.key()).await.unwrap();
    let held = waiting.await.unwrap().unwrap();
    assert_eq!(held.key(), format!("l/{second:x}").as_bytes());
    client.unlock(held.key()).await.unwrap();
    // A lock request without a lease is granted one automatically.
    let held = client.lock("l", None).await.unwrap();
    assert_ne!(client.get(held.key(), None).await.unwrap().kvs()[0].lease(), 0);
}

#[tokio::test]
async fn election_passes_to_next_candidate_on_resign() {
    let server = StoreProcess::start().await;
    let mut client = server.client().await;
    let first = grant_lease(&mut client).await;
    let second = grant_lease(&mut client).await;
    assert_eq!(error_message(client.leader("e").await), "election: no leader");
    let one = client.campaign("e", "one", first).await.unwrap().take_leader().unwrap();
    assert_eq!((one.name(), one.lease(), one.key()), (&b"e"[..], first, format!("e/{first:x}").as_bytes()));
    let mut observed = client.observe("e").await.unwrap();
    let mut next_leader_value = async || {
        let leader = observed.message().await.unwrap().unwrap();
        leader.kv().unwrap().value_str().unwrap().to_owned()
    };
    assert_eq!(next_leader_value().await, "one");
    client.proclaim("more", Some(ProclaimOptions::new().with_leader(one.clone()))).await.unwrap();
    assert_eq!(next_leader_value().await, "more");
    let mut other = client.clone();
    let waiting = tokio::spawn(async move { other.campaign("e", "two", second).await });
    wait_for_key_count(&mut client, "e/", 2).await;
    assert_eq!(client.leader("e").await.unwrap().kv().unwrap().value(), b"more");
    let resigned = client.resign(Some(ResignOptions::new().with_leader(one.clone()))).await.unwrap();
    assert!(resigned.header().is_some());
    let two = waiting.await.unwrap().unwrap().take_leader().unwrap();
    assert_eq!(next_leader_value().await, "two");
    let late = client.proclaim("late", Some(ProclaimOptions::new().with_leader(one))).await;
    assert_eq!(error_message(late), "election: not leader");
    client.lease_revoke(second).await.unwrap();
    assert_eq!(
        key_values(&client.get(two.key(), None).await.unwrap()),
        [""; 0],
        "its key went with its lease"
    );
}
