//! Exposes the keys under a prefix as a store of their own.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;

use crate::{
    Error, KeyRange, KeyValue, LeaseRequest, LeaseResponse, Maintenance, Op, OpResult, RangeRequest,
    RangeResponse, Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest,
    WatchResponse, WatchStream,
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

    fn prefix_key(&self, key: &Bytes) -> Bytes {
        // Keep an empty key empty, so that the inner store rejects it.
        if key.is_empty() { Bytes::new() } else { self.with_root(key) }
    }

    fn with_root(&self, key: &[u8]) -> Bytes {
        Bytes::from([self.root.as_ref(), key].concat())
    }

    fn prefix_range(&self, range: &KeyRange) -> KeyRange {
        match range {
            KeyRange::Key(key) => KeyRange::Key(self.prefix_key(key)),
            KeyRange::Prefix(prefix) => KeyRange::Prefix(self.with_root(prefix)),
            KeyRange::Range(start, end) => KeyRange::Range(self.with_root(start), self.with_root(end)),
            KeyRange::All => KeyRange::Prefix(self.root.clone()),
            KeyRange::From(start) => match KeyRange::Prefix(self.root.clone()).end() {
                Some(end) => KeyRange::Range(self.with_root(start), end),
                None => KeyRange::From(self.with_root(start)),
            },
        }
    }

    fn prefix_txn(&self, mut txn: TxnRequest) -> TxnRequest {
        for compare in &mut txn.compares {
            compare.range = self.prefix_range(&compare.range);
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Range(range) => range.range = self.prefix_range(&range.range),
                Op::Put(put) => put.key = self.prefix_key(&put.key),
                Op::Delete(delete) => delete.range = self.prefix_range(&delete.range),
                Op::Txn(inner) => **inner = self.prefix_txn(std::mem::take(inner)),
            }
        }
        txn
    }
}

/// Strips the root prefix from returned keys.
fn strip_root<'k>(root: &Bytes, kvs: impl IntoIterator<Item = &'k mut KeyValue>) {
    for kv in kvs {
        kv.key = kv.key.slice(root.len().min(kv.key.len())..);
    }
}

fn strip_results(root: &Bytes, response: &mut TxnResponse) {
    for result in &mut response.results {
        match result {
            OpResult::Range(range) => strip_root(root, &mut range.kvs),
            OpResult::Put(put) => strip_root(root, &mut put.prev),
            OpResult::Delete(delete) => strip_root(root, &mut delete.prev),
            OpResult::Txn(inner) => strip_results(root, inner),
        }
    }
}

fn strip_events(root: &Bytes, mut response: WatchResponse) -> WatchResponse {
    for event in &mut response.events {
        strip_root(root, [&mut event.kv].into_iter().chain(&mut event.prev));
    }
    response
}

#[async_trait]
impl Store for RootedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let range = self.prefix_range(&request.range);
        let mut response = self.inner.range(RangeRequest { range, ..request }).await?;
        strip_root(&self.root, &mut response.kvs);
        Ok(response)
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let mut response = self.inner.txn(self.prefix_txn(request)).await?;
        strip_results(&self.root, &mut response);
        Ok(response)
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        let range = self.prefix_range(&request.range);
        let stream = self.inner.watch(WatchRequest { range, ..request }).await?;
        let revision = stream.revision();
        let progress = stream.progress();
        let root = self.root.clone();
        let stripped = stream.map(move |response| response.map(|response| strip_events(&root, response)));
        Ok(WatchStream::new(revision, progress, stripped))
    }

    /// Compacts the whole underlying store, not only this prefix.
    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    /// Leases are shared with all users of the underlying store, which must avoid choosing the same lease IDs.
    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        let mut response = self.inner.lease(request).await?;
        if let LeaseResponse::TimeToLive { keys, .. } = &mut response {
            keys.retain(|key| key.starts_with(&self.root));
            for key in keys {
                *key = key.slice(self.root.len()..);
            }
        }
        Ok(response)
    }

    /// Maintenance affects the whole underlying store.
    fn maintenance(&self) -> Option<&dyn Maintenance> {
        self.inner.maintenance()
    }

    async fn failed(&self) -> Error {
        self.inner.failed().await
    }

    async fn head(&self) -> Result<Revision> {
        // Use a range request, which a user with access to only this prefix is authorized to make.
        let probe = RangeRequest::key(self.with_root(&[0])).count_only();
        Ok(self.inner.range(probe).await?.revision)
    }

    /// Returns the status of the underlying store, counting only the keys under this prefix.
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
    async fn key_prefix_store_passes_conformance_and_isolates_prefixes() {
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
