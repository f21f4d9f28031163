//! Tests that `HashKV` matches etcd's at every revision, across compactions.

use std::sync::Arc;

use kube_store::{Config, EmbeddedStore, Error, EtcdServer, Member, Store};
use test_support::Deadline;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::server_client::NormalizingEtcdClient;
use super::traffic::EtcdRequest;
use crate::real_etcd::{RealEtcdProcess, scratch};
use kube_store::internal::wire::etcdserverpb as pb;
use pb::request_op::Request;

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: "value".into(), ..Default::default() }
}

/// Returns a transaction that puts `keys` in the given order.
fn puts(keys: &[&'static str]) -> EtcdRequest {
    let op = |key: &&'static str| pb::RequestOp { request: Some(Request::RequestPut(put(key))) };
    EtcdRequest::Txn(pb::TxnRequest { success: keys.iter().map(op).collect(), ..Default::default() })
}

fn delete(key: &'static str, end: &'static [u8]) -> EtcdRequest {
    EtcdRequest::Delete(pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false })
}

fn compact(revision: i64) -> EtcdRequest {
    // A physical compaction responds only after it has removed everything.
    EtcdRequest::Compact(pb::CompactionRequest { revision, physical: true })
}

/// Returns requests that write several keys per transaction out of key order, and compactions that retain
/// only some of them.
fn calls() -> Vec<EtcdRequest> {
    vec![
        puts(&["d", "c", "b", "a"]),
        EtcdRequest::Grant(pb::LeaseGrantRequest { id: 7, ttl: 3600 }),
        EtcdRequest::Put(pb::PutRequest { lease: 7, ..put("leased") }),
        EtcdRequest::Put(put("c")),
        delete("d", b""),
        compact(4),
        compact(5),
        puts(&["z", "y"]),
        EtcdRequest::Put(put("z")),
        compact(7),
        EtcdRequest::Revoke(pb::LeaseRevokeRequest { id: 7 }),
        delete("\0", b"\0"),
        compact(8),
        compact(9),
        EtcdRequest::Put(put("new")),
    ]
}

/// Serves `store`, and returns a client, the shutdown token and the server task.
async fn serve(
    store: Arc<EmbeddedStore>,
) -> (NormalizingEtcdClient, CancellationToken, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let stop = CancellationToken::new();
    let serving = EtcdServer::new(store, Member::default()).serve(listener, stop.clone());
    let task = tokio::spawn(async move { serving.await.unwrap() });
    (NormalizingEtcdClient::connect_ours(&endpoint).await, stop, task)
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_kv_matches_etcd_across_compactions_and_restarts() {
    let Some(etcd) = RealEtcdProcess::start().await else { return };
    let caches_hashes = !super::is_etcd_3_4();
    let mut etcd_side = NormalizingEtcdClient::connect_etcd(&etcd.endpoint).await;
    let dir = scratch();
    // A task of the server that has just stopped may briefly keep the store locked.
    let open = async || {
        let deadline = Deadline::start();
        loop {
            match EmbeddedStore::open(dir.path(), Config::default()).await {
                Ok(store) => break Arc::new(store),
                Err(Error::Unavailable { .. }) => deadline.yield_now().await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    let mut differences = Vec::new();
    for (n, call) in calls().into_iter().enumerate() {
        // Reopen the store each time, so that the hash covers what was persisted.
        let store = open().await;
        let (mut ours, stop, serving) = serve(store.clone()).await;
        let expected = etcd_side.call(call.clone()).await;
        assert_eq!(ours.call(call.clone()).await, expected, "{call:?}");
        assert!(expected.result.is_ok(), "{call:?}: {expected:?}");
        for revision in 0..=store.status().await.unwrap().revision {
            let actual = ours.hash(revision).await;
            let expected = etcd_side.hash(revision).await;
            // Newer etcd versions cache the hash that a revision had when it was compacted.
            let is_compacted =
                caches_hashes && actual.result.as_ref().is_err_and(|error| error.contains("compacted"));
            if actual != expected && !is_compacted {
                differences.push(format!("after call {n} at {revision}: {actual:?} and not {expected:?}"));
            }
        }
        drop(ours);
        stop.cancel();
        serving.await.unwrap();
        drop(store);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
