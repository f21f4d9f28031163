use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use futures::{StreamExt, stream};
use kube_api_kinds::kinds::Kinds;
use kube_store::{
    Error, LeaseRequest, LeaseResponse, MemoryStore, RangeRequest, RangeResponse, Result, Revision, Store,
    StoreExt, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cache::{CacheWatcher, ObjectFilter, WatchCache, WatchStart};
use kube_api_http::config::Config;

/// A store wrapper whose connection can be dropped or redirected to another store. Its next read panics if the flag
/// is set.
#[derive(Debug)]
struct DisconnectableStore(watch::Sender<Option<Arc<MemoryStore>>>, AtomicBool);

fn connection_lost() -> Error {
    Error::Unavailable { reason: "no connection".into() }
}

impl DisconnectableStore {
    fn store(&self) -> Result<Arc<MemoryStore>> {
        self.0.borrow().clone().ok_or_else(connection_lost)
    }
}

#[async_trait]
impl Store for DisconnectableStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        assert!(!self.1.swap(false, Ordering::Relaxed), "a requested panic");
        self.store()?.range(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        let mut connection = self.0.subscribe();
        let events = self.store()?.watch(request).await?;
        let revision = events.revision();
        let progress = events.progress();
        let events = events.take_until(async move { connection.changed().await });
        Ok(WatchStream::new(revision, progress, events.chain(stream::iter([Err(connection_lost())]))))
    }

    async fn txn(&self, _: TxnRequest) -> Result<TxnResponse> {
        Err(connection_lost())
    }

    async fn compact(&self, _: Revision) -> Result<()> {
        Err(connection_lost())
    }

    async fn lease(&self, _: LeaseRequest) -> Result<LeaseResponse> {
        Err(connection_lost())
    }

    async fn status(&self) -> Result<StoreStatus> {
        Err(connection_lost())
    }
}

async fn put(store: &MemoryStore, names: &str) -> Revision {
    for name in names.chars() {
        store.put(format!("/x/{name}"), format!(r#"{{"metadata":{{"name":"{name}"}}}}"#)).await.unwrap();
    }
    store.revision().await.unwrap()
}

/// Sets up a cache that holds `a` and `b` and is disconnected from its store, with one watcher.
async fn disconnected_cache() -> (Arc<MemoryStore>, Arc<DisconnectableStore>, WatchCache, CacheWatcher) {
    let store = Arc::new(MemoryStore::new());
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let connection = Arc::new(DisconnectableStore(watch::Sender::new(Some(store.clone())), false.into()));
    let cache = WatchCache::start(
        kind.clone(),
        "/x/".into(),
        connection.clone(),
        &Config::default(),
        &<_>::default(),
        CancellationToken::new(),
    );
    cache.wait_for(put(&store, "ab").await).await.unwrap();
    let all = ObjectFilter {
        kind: kind.clone(),
        prefix: "/x/".into(),
        labels: <_>::default(),
        fields: <_>::default(),
    };
    let watcher = cache.watch(all, WatchStart::Now, false).unwrap();
    connection.0.send_replace(None);
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    (store, connection, cache, watcher)
}

#[tokio::test(start_paused = true)]
async fn watchers_survive_store_reconnect_without_missing_events() {
    let (store, connection, cache, mut watcher) = disconnected_cache().await;
    let revisions = [put(&store, "c").await, put(&store, "c").await];
    connection.0.send_replace(Some(store));
    for revision in revisions {
        assert_eq!(watcher.next().await.unwrap().revision(), revision);
    }
    assert_eq!(
        (cache.stats().counts.lists, cache.get_with_own_writes(b"/x/c").unwrap().revision),
        (1, revisions[1])
    );
}

#[tokio::test(start_paused = true)]
async fn cache_relists_after_store_restore_or_compaction() {
    for (names, is_compacted) in [("a", false), ("acd", false), ("aab", false), ("abcd", true)] {
        let (_, connection, cache, mut watcher) = disconnected_cache().await;
        let other = Arc::new(MemoryStore::new());
        let revision = put(&other, names).await;
        if is_compacted {
            other.compact(revision).await.unwrap();
        }
        connection.0.send_replace(Some(other));
        assert!(watcher.next().await.is_none(), "{names}");
        assert_eq!((cache.stats().counts.lists, cache.stats().revision), (2, revision), "{names}");
    }
}

#[tokio::test(start_paused = true)]
async fn pending_writes_survive_reconnect_unless_store_lost_them() {
    for (names, exists) in [("a", false), ("ab", false), ("abc", true)] {
        let (store, connection, cache, _) = disconnected_cache().await;
        let other = Arc::new(MemoryStore::new());
        cache.record_write("/x/c".into(), put(&store, "c").await, Some("{}".into()));
        put(&other, names).await;
        connection.0.send_replace(Some(other));
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        cache.wait_for_own_writes().await.unwrap();
        assert_eq!(
            (cache.get_with_own_writes(b"/x/c").is_some(), cache.may_contain_prefix(b"/x/c")),
            (exists, exists),
            "{names}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn cache_assumes_key_exists_after_pending_writes_overflow() {
    let (store, _connection, cache, _) = disconnected_cache().await;
    assert!(!cache.may_contain_prefix(b"/x/c"));
    cache.record_write("/x/c".into(), put(&store, "c").await, Some(vec![0; 9 << 20].into()));
    assert!(cache.may_contain_prefix(b"/x/c"));
}

#[tokio::test(start_paused = true)]
async fn cache_relists_after_panic() {
    let (store, connection, cache, _) = disconnected_cache().await;
    let revision = put(&store, "c").await;
    connection.1.store(true, Ordering::Relaxed);
    connection.0.send_replace(Some(store));

    cache.wait_for(revision).await.unwrap();
    assert_eq!((cache.stats().counts.lists, cache.stats().objects), (2, 3));
}
