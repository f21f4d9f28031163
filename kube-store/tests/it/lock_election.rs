//! Tests of etcd's Lock and Election services, which non-Go clients use.

use std::sync::Arc;

use futures::FutureExt;
use kube_store::{EtcdServer, MemoryStore, Store, StoreExt, WatchRequest};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::users::{config, enable_auth, serve};
use kube_store::internal::wire::etcdserverpb as keys;
use kube_store::internal::wire::v3electionpb::election_client::ElectionClient;
use kube_store::internal::wire::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use kube_store::internal::wire::v3lockpb::lock_client::LockClient;
use kube_store::internal::wire::v3lockpb::{LockRequest, UnlockRequest};

async fn start_server() -> (Arc<MemoryStore>, Channel) {
    let store = Arc::new(MemoryStore::new());
    (store.clone(), serve(EtcdServer::with_config(store, config())).await)
}

async fn lease(channel: &Channel) -> i64 {
    let grant = keys::LeaseGrantRequest { id: 0, ttl: 600 };
    keys::lease_client::LeaseClient::new(channel.clone()).lease_grant(grant).await.unwrap().into_inner().id
}

async fn revoke(channel: &Channel, id: i64) {
    let request = keys::LeaseRevokeRequest { id };
    keys::lease_client::LeaseClient::new(channel.clone()).lease_revoke(request).await.unwrap();
}

/// Waits until `number` events have occurred under the prefix of `name`.
async fn wait_for_events(store: &MemoryStore, name: &str, number: usize) {
    let mut changes = store.watch(WatchRequest::prefix(format!("{name}/")).from_revision(1)).await.unwrap();
    let mut seen = 0;
    while seen < number {
        seen += futures::StreamExt::next(&mut changes).await.unwrap().unwrap().events.len();
    }
}

fn lock(name: &'static str, lease: i64) -> LockRequest {
    LockRequest { name: name.into(), lease }
}

#[tokio::test]
async fn lock_is_mutually_exclusive() {
    let (store, channel) = start_server().await;
    let first = lease(&channel).await;
    let second = lease(&channel).await;
    let mut locks = LockClient::new(channel.clone());
    let held = locks.lock(lock("l", first)).await.unwrap().into_inner();
    assert_eq!(held.key, format!("l/{first:x}"));
    assert_eq!(locks.lock(lock("l", first)).await.unwrap().into_inner().key, held.key, "who has it has it");
    let mut waiting = tokio::spawn(async move { LockClient::new(channel).lock(lock("l", second)).await });
    wait_for_events(&store, "l", 2).await;
    assert!((&mut waiting).now_or_never().is_none());
    locks.unlock(UnlockRequest { key: held.key }).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().into_inner().key, format!("l/{second:x}"));
}

#[tokio::test]
async fn lock_waiter_is_dropped_on_cancel_or_lease_revoke() {
    let (store, channel) = start_server().await;
    let leases = [lease(&channel).await, lease(&channel).await, lease(&channel).await];
    let [first, second, third] = leases;
    let mut locks = LockClient::new(channel.clone());
    let held = locks.lock(lock("l", first)).await.unwrap().into_inner();
    let wait = |lease| {
        let mut locks = locks.clone();
        tokio::spawn(async move { locks.lock(lock("l", lease)).await })
    };
    let cancelled = wait(second);
    wait_for_events(&store, "l", 2).await;
    cancelled.abort();
    // The delete of the cancelled waiter's key is the third event.
    wait_for_events(&store, "l", 3).await;
    assert!(store.get(format!("l/{second:x}")).await.unwrap().is_none());
    let expired = wait(third);
    wait_for_events(&store, "l", 4).await;
    revoke(&channel, third).await;
    locks.unlock(UnlockRequest { key: held.key }).await.unwrap();
    let status = expired.await.unwrap().unwrap_err();
    assert_eq!(status.message(), "mutex: session is expired");
    let status = locks.lock(lock("l", third)).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::NotFound, "etcdserver: requested lease not found"));
}

#[tokio::test]
async fn lock_without_lease_gets_new_lease() {
    let (store, channel) = start_server().await;
    let held = LockClient::new(channel).lock(lock("l", 0)).await.unwrap().into_inner();
    assert_ne!(store.get(held.key).await.unwrap().unwrap().lease, 0);
}

fn campaign(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest { name: "e".into(), lease, value: value.into() }
}

async fn leader(elections: &mut ElectionClient<Channel>) -> Result<String, String> {
    match elections.leader(LeaderRequest { name: "e".into() }).await {
        Ok(leader) => Ok(String::from_utf8(leader.into_inner().kv.unwrap().value.to_vec()).unwrap()),
        Err(status) => Err(status.message().to_owned()),
    }
}

#[tokio::test]
async fn election_has_one_leader_that_can_proclaim_and_resign() {
    let (store, channel) = start_server().await;
    let first = lease(&channel).await;
    let second = lease(&channel).await;
    let mut elections = ElectionClient::new(channel);
    assert_eq!(leader(&mut elections).await, Err("election: no leader".into()));
    let elected = elections.campaign(campaign(first, "one")).await.unwrap().into_inner().leader.unwrap();
    assert_eq!((&elected.name[..], elected.lease), (&b"e"[..], first));
    elections.campaign(campaign(first, "again")).await.unwrap();
    assert_eq!(leader(&mut elections).await, Ok("again".into()));
    let waiting = {
        let mut elections = elections.clone();
        tokio::spawn(async move { elections.campaign(campaign(second, "two")).await })
    };
    wait_for_events(&store, "e", 3).await;
    let proclaim = |leader| ProclaimRequest { leader, value: "more".into() };
    elections.proclaim(proclaim(Some(elected.clone()))).await.unwrap();
    assert_eq!(leader(&mut elections).await, Ok("more".into()));
    elections.resign(ResignRequest { leader: Some(elected.clone()) }).await.unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(leader(&mut elections).await, Ok("two".into()));
    let status = elections.proclaim(proclaim(Some(elected.clone()))).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unknown, "election: not leader"));
    elections.resign(ResignRequest { leader: Some(elected) }).await.unwrap();
    assert_eq!(leader(&mut elections).await, Ok("two".into()), "who no longer leads resigns from nothing");
    let status = elections.resign(ResignRequest { leader: None }).await.unwrap_err();
    assert_eq!(status.message(), "\"leader\" field must be provided");
}

#[tokio::test]
async fn election_observe_streams_leader_values() {
    let (_, channel) = start_server().await;
    let first = lease(&channel).await;
    let second = lease(&channel).await;
    let mut elections = ElectionClient::new(channel);
    let mut observed = elections.observe(LeaderRequest { name: "e".into() }).await.unwrap().into_inner();
    let mut next_value = async || {
        let response = observed.message().await.unwrap().unwrap();
        String::from_utf8(response.kv.unwrap().value.to_vec()).unwrap()
    };
    let one = elections.campaign(campaign(first, "one")).await.unwrap().into_inner().leader.unwrap();
    assert_eq!(next_value().await, "one");
    elections.proclaim(ProclaimRequest { leader: Some(one.clone()), value: "more".into() }).await.unwrap();
    assert_eq!(next_value().await, "more");
    elections.resign(ResignRequest { leader: Some(one) }).await.unwrap();
    elections.campaign(campaign(second, "two")).await.unwrap();
    assert_eq!(next_value().await, "two");
}

/// Lock and election operations are authorized as the calling user.
#[tokio::test]
async fn lock_and_election_reject_unauthenticated_requests() {
    let (store, channel) = start_server().await;
    enable_auth(channel.clone()).await;
    let mut locks = LockClient::new(channel.clone());
    let mut elections = ElectionClient::new(channel.clone());
    let key = LeaderKey { name: "e".into(), key: "e/1".into(), rev: 0, lease: 0 };
    let name = || LeaderRequest { name: "e".into() };
    for result in [
        locks.lock(lock("l", 7)).await.map(drop),
        locks.unlock(UnlockRequest { key: "l/7".into() }).await.map(drop),
        elections.campaign(campaign(7, "one")).await.map(drop),
        elections.proclaim(ProclaimRequest { leader: Some(key.clone()), value: "x".into() }).await.map(drop),
        elections.resign(ResignRequest { leader: Some(key) }).await.map(drop),
        elections.leader(name()).await.map(drop),
        elections.observe(name()).await.unwrap().into_inner().message().await.map(drop),
    ] {
        assert_eq!(result.unwrap_err().message(), "etcdserver: user name is empty");
    }
    assert!(store.get("l/7").await.unwrap().is_none());
    let login = keys::AuthenticateRequest { name: "root".into(), password: "pw".into() };
    let token =
        keys::auth_client::AuthClient::new(channel).authenticate(login).await.unwrap().into_inner().token;
    let mut request = Request::new(lock("l", 0));
    request.metadata_mut().insert("token", token.parse().unwrap());
    locks.lock(request).await.unwrap();
}
