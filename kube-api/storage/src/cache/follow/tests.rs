use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt, stream};
use kube_api_kinds::kinds::Kinds;
use kube_store::{
    Error, LeaseRequest, LeaseResponse, MemoryStore, RangeRequest, RangeResponse, Result, Revision, Store,
    StoreExt, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cache::{Cache, Filter, Start, Watcher};
use crate::config::Config;

/// A connection to a store, if there is one.
#[derive(Debug)]
struct Line(watch::Sender<Option<Arc<MemoryStore>>>);

fn lost() -> Error {
    Error::Unavailable { reason: "no connection".into() }
}

impl Line {
    fn store(&self) -> Result<Arc<MemoryStore>> {
        self.0.borrow().clone().ok_or_else(lost)
    }
}

#[async_trait]
impl Store for Line {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        self.store()?.range(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        let (mut line, events) = (self.0.subscribe(), self.store()?.watch(request).await?);
        let (revision, progress) = (events.revision(), events.progress());
        let events = events.take_until(async move { line.changed().await });
        Ok(WatchStream::new(revision, progress, events.chain(stream::iter([Err(lost())]))))
    }

    async fn txn(&self, _: TxnRequest) -> Result<TxnResponse> {
        Err(lost())
    }

    async fn compact(&self, _: Revision) -> Result<()> {
        Err(lost())
    }

    async fn lease(&self, _: LeaseRequest) -> Result<LeaseResponse> {
        Err(lost())
    }

    async fn status(&self) -> Result<StoreStatus> {
        Err(lost())
    }
}

async fn put(store: &MemoryStore, names: &str) -> Revision {
    for name in names.chars() {
        store.put(format!("/x/{name}"), format!(r#"{{"metadata":{{"name":"{name}"}}}}"#)).await.unwrap();
    }
    store.revision().await.unwrap()
}

/// A cache that has `a` and `b` and has lost its store, and a watcher of it.
async fn cut_off() -> (Arc<MemoryStore>, Arc<Line>, Cache, Watcher) {
    let (store, kind) =
        (Arc::new(MemoryStore::new()), Kinds::builtin().find("", "v1", "configmaps").unwrap());
    let line = Arc::new(Line(watch::Sender::new(Some(store.clone()))));
    let cache =
        Cache::start(kind.clone(), "/x/".into(), line.clone(), &Config::default(), CancellationToken::new());
    cache.wait_for(put(&store, "ab").await).await.unwrap();
    let all =
        Filter { kind: kind.clone(), prefix: "/x/".into(), labels: <_>::default(), fields: <_>::default() };
    let watcher = cache.watch(all, Start::Now, false).unwrap();
    line.0.send_replace(None);
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    (store, line, cache, watcher)
}

#[tokio::test(start_paused = true)]
async fn watchers_outlive_a_lost_connection_and_miss_nothing() {
    let (store, line, cache, mut watcher) = cut_off().await;
    let revisions = [put(&store, "c").await, put(&store, "c").await];
    line.0.send_replace(Some(store));
    for revision in revisions {
        assert_eq!(watcher.next().await.unwrap().revision(), revision);
    }
    assert_eq!((cache.sizes().counts.lists, cache.near(b"/x/c").unwrap().revision), (1, revisions[1]));
}

#[tokio::test(start_paused = true)]
async fn a_store_with_another_past_or_none_is_listed_again() {
    for (names, is_compacted) in [("a", false), ("acd", false), ("aab", false), ("abcd", true)] {
        let ((_, line, cache, mut watcher), other) = (cut_off().await, Arc::new(MemoryStore::new()));
        let revision = put(&other, names).await;
        if is_compacted {
            other.compact(revision).await.unwrap();
        }
        line.0.send_replace(Some(other));
        assert!(watcher.next().await.is_none(), "{names}");
        assert_eq!((cache.sizes().counts.lists, cache.sizes().revision), (2, revision), "{names}");
    }
}

#[tokio::test(start_paused = true)]
async fn own_writes_outlive_a_lost_connection_unless_the_store_has_lost_them() {
    for (names, is_there) in [("a", false), ("ab", false), ("abc", true)] {
        let ((store, line, cache, _), other) = (cut_off().await, Arc::new(MemoryStore::new()));
        cache.wrote("/x/c".into(), put(&store, "c").await, Some("{}".into()));
        put(&other, names).await;
        line.0.send_replace(Some(other));
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        cache.wait_own().await.unwrap();
        assert_eq!((cache.near(b"/x/c").is_some(), cache.may_have(b"/x/c")), (is_there, is_there), "{names}");
    }
}

#[tokio::test(start_paused = true)]
async fn anything_may_be_there_after_a_write_that_was_too_large_to_keep() {
    let (store, _line, cache, _) = cut_off().await;
    assert!(!cache.may_have(b"/x/c"));
    cache.wrote("/x/c".into(), put(&store, "c").await, Some(vec![0; 9 << 20].into()));
    assert!(cache.may_have(b"/x/c"));
}
