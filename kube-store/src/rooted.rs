//! A part of a store as a store.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;

use crate::{
    KeyRange, KeyValue, LeaseRequest, LeaseResponse, Op, OpResult, RangeRequest, RangeResponse, Result,
    Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchResponse, WatchStream,
};

/// A view of the keys under a prefix as a store of its own, with the prefix hidden. It lets several users share one
/// store, as Kubernetes clusters share an etcd. Revisions, leases, compaction and limits are shared by all.
#[doc(alias("namespace", "prefix"))]
#[derive(Debug, Clone)]
pub struct RootedStore {
    inner: Arc<dyn Store>,
    root: Bytes,
}

impl RootedStore {
    /// Creates a view of the keys of `inner` under the prefix `root`.
    pub fn new(inner: Arc<dyn Store>, root: impl Into<Bytes>) -> Self {
        Self { inner, root: root.into() }
    }

    fn key(&self, key: &Bytes) -> Bytes {
        // An empty key stays one, which every store refuses.
        if key.is_empty() { Bytes::new() } else { self.below(key) }
    }

    fn below(&self, key: &[u8]) -> Bytes {
        Bytes::from([self.root.as_ref(), key].concat())
    }

    fn place(&self, range: &KeyRange) -> KeyRange {
        match range {
            KeyRange::Key(key) => KeyRange::Key(self.key(key)),
            KeyRange::Prefix(prefix) => KeyRange::Prefix(self.below(prefix)),
            KeyRange::Range(start, end) => KeyRange::Range(self.below(start), self.below(end)),
            KeyRange::All => KeyRange::Prefix(self.root.clone()),
            KeyRange::From(start) => match KeyRange::Prefix(self.root.clone()).end() {
                Some(end) => KeyRange::Range(self.below(start), end),
                None => KeyRange::From(self.below(start)),
            },
        }
    }

    fn place_txn(&self, mut txn: TxnRequest) -> TxnRequest {
        for compare in &mut txn.compares {
            compare.range = self.place(&compare.range);
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Range(range) => range.range = self.place(&range.range),
                Op::Put(put) => put.key = self.key(&put.key),
                Op::Delete(delete) => delete.range = self.place(&delete.range),
                Op::Txn(inner) => **inner = self.place_txn(std::mem::take(inner)),
            }
        }
        txn
    }
}

/// Takes the root off keys that were read.
fn strip<'k>(root: &Bytes, kvs: impl IntoIterator<Item = &'k mut KeyValue>) {
    for kv in kvs {
        kv.key = kv.key.slice(root.len().min(kv.key.len())..);
    }
}

fn strip_results(root: &Bytes, response: &mut TxnResponse) {
    for result in &mut response.results {
        match result {
            OpResult::Range(range) => strip(root, &mut range.kvs),
            OpResult::Put(put) => strip(root, &mut put.prev),
            OpResult::Delete(delete) => strip(root, &mut delete.prev),
            OpResult::Txn(inner) => strip_results(root, inner),
        }
    }
}

fn strip_events(root: &Bytes, mut response: WatchResponse) -> WatchResponse {
    for event in &mut response.events {
        strip(root, [&mut event.kv].into_iter().chain(&mut event.prev));
    }
    response
}

#[async_trait]
impl Store for RootedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let range = self.place(&request.range);
        let mut response = self.inner.range(RangeRequest { range, ..request }).await?;
        strip(&self.root, &mut response.kvs);
        Ok(response)
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let mut response = self.inner.txn(self.place_txn(request)).await?;
        strip_results(&self.root, &mut response);
        Ok(response)
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        let range = self.place(&request.range);
        let stream = self.inner.watch(WatchRequest { range, ..request }).await?;
        let (revision, progress, root) = (stream.revision(), stream.progress(), self.root.clone());
        let stripped = stream.map(move |response| response.map(|response| strip_events(&root, response)));
        Ok(WatchStream::new(revision, progress, stripped))
    }

    /// For all users of the store.
    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    /// Leases of all users of the store, who should not choose the same numbers.
    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        let mut response = self.inner.lease(request).await?;
        if let LeaseResponse::TimeToLive { keys, .. } = &mut response {
            keys.retain(|key| key.starts_with(&self.root));
            keys.iter_mut().for_each(|key| *key = key.slice(self.root.len()..));
        }
        Ok(response)
    }

    async fn defragment(&self) -> Result<()> {
        self.inner.defragment().await
    }

    async fn head(&self) -> Result<Revision> {
        // Who may see nothing but this part may ask for this.
        let none = RangeRequest::key(self.below(&[0])).count_only();
        Ok(self.inner.range(none).await?.revision)
    }

    /// Of the whole store, but for the number of keys.
    async fn status(&self) -> Result<StoreStatus> {
        let keys = self.range(RangeRequest::default().count_only()).await?.count;
        Ok(StoreStatus { keys, ..self.inner.status().await? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryStore, StoreExt, testing};

    #[tokio::test(start_paused = true)]
    async fn it_is_a_store_and_leaves_the_rest_alone() {
        testing::conformance(async || {
            let inner = Arc::new(MemoryStore::new());
            RootedStore::new(inner, "/a/")
        })
        .await;
        let inner = Arc::new(MemoryStore::new());
        let [a, b] = ["/a", "/b"].map(|root| RootedStore::new(inner.clone(), root));
        a.put("/x", "1").await.unwrap();
        b.put("/x", "2").await.unwrap();
        assert_eq!(inner.get("/a/x").await.unwrap().unwrap().value, "1");
        a.delete_with(crate::DeleteRequest::new(KeyRange::All)).await.unwrap();
        let left = b.list("/").await.unwrap();
        assert_eq!((left.count, left.kvs[0].key.as_ref()), (1, b"/x".as_slice()));
        assert_eq!(a.status().await.unwrap().keys, 0);
    }
}
