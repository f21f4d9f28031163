//! Runs the `Store` conformance suite on every store in this crate.

use std::sync::Arc;

use kube_store::internal::MemoryEngine;
use kube_store::raft::{LocalNetwork, RaftConfig, RaftStore};
use kube_store::testing::{Database, database_checks};
use kube_store::{
    Config, DeleteRequest, EmbeddedStore, EtcdStore, KeyRange, LeaseRequest, LeaseResponse, MemoryStore,
    Result, Store, StoreExt, testing,
};

use crate::instrumented_store::serve;
use crate::real_etcd::{RealEtcdProcess, scratch};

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
    testing::conformance(async || EtcdEndpoint::serve().await.open().await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_clients_pass_database_conformance() {
    database_checks().run_each(EtcdEndpoint::serve).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_store_passes_reopening_conformance() {
    database_checks().only(&["reopening"]).run_each(async || StoreDirectory(scratch())).await;
}

/// The paused clock reaches the suite's deadline at the first write, which waits for the store's own thread.
#[tokio::test(start_paused = true)]
async fn embedded_store_passes_conformance_on_paused_clock() {
    let checks = database_checks().only(&["reopening::keeps_keys", "reopening::keeps_revision"]);
    checks.run_each(async || StoreDirectory(scratch())).await;
}

#[tokio::test(start_paused = true)]
async fn raft_store_passes_reopening_conformance() {
    database_checks().only(&["reopening"]).run_each(async || RaftDisk(MemoryEngine::default())).await;
}

struct RaftDisk(MemoryEngine);

impl Database for RaftDisk {
    type Store = RaftStore;

    async fn open(&self) -> Result<RaftStore> {
        RaftStore::open(self.0.clone(), RaftConfig::single(), LocalNetwork::default().transport(1)).await
    }

    async fn close(&self, store: RaftStore) {
        store.close().await;
    }
}

struct StoreDirectory(tempfile::TempDir);

impl Database for StoreDirectory {
    type Store = EmbeddedStore;

    async fn open(&self) -> Result<EmbeddedStore> {
        EmbeddedStore::open(self.0.path(), Config::default()).await
    }
}

struct EtcdEndpoint(String);

impl EtcdEndpoint {
    async fn serve() -> Self {
        Self(format!("http://{}", serve(Arc::new(MemoryStore::new())).await))
    }
}

impl Database for EtcdEndpoint {
    type Store = EtcdStore;

    async fn open(&self) -> Result<EtcdStore> {
        EtcdStore::connect(self.0.clone()).await
    }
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
