use std::sync::Arc;
use std::time::Duration;

use kube_store::{Config, LeaseRequest, MemoryStore, PutRequest, Store, StoreExt};

use crate::procedures::restore::store_import::StoreImport;
use crate::state::shared_store::CONTROL_PLANE_KEY;

#[tokio::test(start_paused = true)]
async fn store_import_keeps_leases_and_stays_within_limits() {
    for max_txn_ops in [128, 2] {
        let source = MemoryStore::new();
        for number in 0..250 {
            source.put(format!("/{number}"), vec![1; 20_000]).await.unwrap();
        }
        source.lease(LeaseRequest::Grant { id: 7, ttl: Duration::from_secs(60) }).await.unwrap();
        let last = source.put_with(PutRequest::new("/event", "").with_lease(7)).await.unwrap().revision;

        let target = Arc::new(MemoryStore::with_config(Config { max_txn_ops, ..Config::default() }).unwrap());
        let mut import = StoreImport::begin(target.clone()).await.unwrap();
        import.copy_from(&source).await.unwrap();
        import.finish().await.unwrap();

        let copied = target.list("").await.unwrap();
        assert_eq!(copied.count, 251);
        assert!(copied.kvs.iter().all(|kv| kv.mod_revision > last));
        tokio::time::sleep(Duration::from_secs(61)).await;
        assert_eq!(target.list("").await.unwrap().count, 250);
    }
}

#[tokio::test]
async fn store_import_replaces_and_fences_off_only_unfinished_import() {
    let [old, new, target] = [(); 3].map(|()| Arc::new(MemoryStore::new()));
    old.put("/old", "").await.unwrap();
    new.put("/new", "").await.unwrap();

    let mut first = StoreImport::begin(target.clone()).await.unwrap();
    first.copy_from(&old).await.unwrap();
    let mut second = StoreImport::begin(target.clone()).await.unwrap();
    assert!(first.finish().await.is_err());
    second.copy_from(&new).await.unwrap();
    second.finish().await.unwrap();

    assert!(StoreImport::begin(target.clone()).await.is_err());
    let kvs = target.list("").await.unwrap().kvs;
    assert_eq!(Vec::from_iter(kvs.into_iter().map(|kv| kv.key)), ["/new"]);
}

#[tokio::test]
async fn store_import_leaves_out_control_plane_key() {
    let source = MemoryStore::new();
    source.put(CONTROL_PLANE_KEY, "token").await.unwrap();

    let target = Arc::new(MemoryStore::new());
    let mut import = StoreImport::begin(target.clone()).await.unwrap();
    import.copy_from(&source).await.unwrap();
    assert!(target.get(CONTROL_PLANE_KEY).await.unwrap().is_none());
}
