//! Runs the `Store` conformance suite on every store in this crate.

use std::sync::Arc;

use kube_store::engine::MemoryEngine;
use kube_store::{
    Config, DeleteRequest, EmbeddedStore, EtcdServer, EtcdStore, KeyRange, LeaseRequest, LeaseResponse,
    Member, MemoryStore, Store, StoreExt, testing,
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::real_etcd::RealEtcdProcess;

#[tokio::test(start_paused = true)]
async fn memory_store_passes_conformance() {
    testing::conformance(async || MemoryStore::new()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_store_passes_conformance_on_multi_thread_runtime() {
    testing::conformance(async || Arc::new(MemoryStore::new()) as Arc<dyn Store>).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_store_passes_conformance() {
    let dirs = temp_dir_factory();
    testing::conformance(async || EmbeddedStore::open(dirs(), Config::default()).await.unwrap()).await;
}

#[cfg(feature = "rocksdb")]
#[tokio::test(flavor = "multi_thread")]
async fn rocksdb_store_passes_conformance() {
    let dirs = temp_dir_factory();
    testing::conformance(async || EmbeddedStore::open_rocksdb(dirs(), Config::default()).await.unwrap())
        .await;
}

/// Returns a function that yields a new directory path on each call. Dropping the function deletes all the
/// directories.
fn temp_dir_factory() -> impl Fn() -> std::path::PathBuf {
    let root = tempfile::tempdir().unwrap();
    let count = std::sync::atomic::AtomicU32::new(0);
    move || root.path().join(count.fetch_add(1, std::sync::atomic::Ordering::Relaxed).to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_store_with_custom_engine_passes_conformance() {
    testing::conformance(async || {
        EmbeddedStore::with_engine(MemoryEngine::default(), Config::default()).await.unwrap()
    })
    .await;
}

/// Runs our etcd client against our etcd server, to check that requests survive the round trip.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_client_and_server_pass_conformance() {
    testing::conformance(async || {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = EtcdServer::new(Arc::new(MemoryStore::new()), Member::default());
        tokio::spawn(server.serve(listener, CancellationToken::new()));
        EtcdStore::connect(endpoint).await.unwrap()
    })
    .await;
}

/// Runs against a real etcd, which is emptied before each check.
#[tokio::test(flavor = "multi_thread")]
async fn real_etcd_passes_conformance() {
    let Some(etcd) = RealEtcdProcess::start().await else { return };
    let store = &etcd.store;
    testing::conformance(async || {
        store.delete_with(DeleteRequest::new(KeyRange::All)).await.unwrap();
        let LeaseResponse::Leases(ids) = store.lease(LeaseRequest::List).await.unwrap() else {
            panic!("no list")
        };
        for id in ids {
            store.lease(LeaseRequest::Revoke { id }).await.unwrap();
        }
        store.clone()
    })
    .await;
}
