//! A store seen through a translation of its keys or values.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use kube_store::{
    Compare, KeyRange, KeyValue, LeaseRequest, LeaseResponse, Op, OpResult, PutRequest, RangeRequest,
    RangeResponse, Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest,
    WatchResponse, WatchStream,
};

/// What differs between a store and the view of it.
pub trait Translation: std::fmt::Debug + Send + Sync + Sized + 'static {
    /// The store's key, or end of a range, for the view's.
    fn key(&self, key: &Bytes) -> Bytes {
        key.clone()
    }

    /// Translates the value of a put that happens under these conditions.
    fn write(&self, _put: &mut PutRequest, _compares: &[Compare]) -> Result<()> {
        Ok(())
    }

    /// Translates what was read.
    fn read(&self, found: &mut KeyValue);

    /// The view of a store.
    fn over(self, inner: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(Translated { inner, translation: Arc::new(self) })
    }
}

#[derive(Debug)]
struct Translated<T> {
    inner: Arc<dyn Store>,
    translation: Arc<T>,
}

impl<T: Translation> Translated<T> {
    fn place(&self, range: &mut KeyRange) {
        let place = |key: &mut Bytes| *key = self.translation.key(key);
        match range {
            KeyRange::Key(key) | KeyRange::Prefix(key) | KeyRange::From(key) => place(key),
            KeyRange::Range(start, end) => [start, end].into_iter().for_each(place),
            KeyRange::All => {}
        }
    }

    fn place_txn(&self, txn: &mut TxnRequest) -> Result<()> {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Range(range) => self.place(&mut range.range),
                Op::Delete(delete) => self.place(&mut delete.range),
                Op::Txn(inner) => self.place_txn(inner)?,
                Op::Put(put) => {
                    self.translation.write(put, &txn.compares)?;
                    put.key = self.translation.key(&put.key);
                }
            }
        }
        txn.compares.iter_mut().for_each(|compare| self.place(&mut compare.range));
        Ok(())
    }

    fn read_results(&self, response: &mut TxnResponse) {
        let read = |found| self.translation.read(found);
        for result in &mut response.results {
            match result {
                OpResult::Range(range) => range.kvs.iter_mut().for_each(read),
                OpResult::Put(put) => put.prev.iter_mut().for_each(read),
                OpResult::Delete(delete) => delete.prev.iter_mut().for_each(read),
                OpResult::Txn(inner) => self.read_results(inner),
            }
        }
    }
}

#[async_trait]
impl<T: Translation> Store for Translated<T> {
    async fn range(&self, mut request: RangeRequest) -> Result<RangeResponse> {
        self.place(&mut request.range);
        let mut response = self.inner.range(request).await?;
        response.kvs.iter_mut().for_each(|found| self.translation.read(found));
        Ok(response)
    }

    async fn txn(&self, mut request: TxnRequest) -> Result<TxnResponse> {
        self.place_txn(&mut request)?;
        let mut response = self.inner.txn(request).await?;
        self.read_results(&mut response);
        Ok(response)
    }

    async fn watch(&self, mut request: WatchRequest) -> Result<WatchStream> {
        self.place(&mut request.range);
        let (stream, translation) = (self.inner.watch(request).await?, Arc::clone(&self.translation));
        let read = move |mut response: WatchResponse| {
            let found =
                response.events.iter_mut().flat_map(|event| event.prev.iter_mut().chain([&mut event.kv]));
            found.for_each(|found| translation.read(found));
            response
        };
        Ok(WatchStream::new(
            stream.revision(),
            stream.progress(),
            stream.map(move |response| response.map(&read)),
        ))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    async fn defragment(&self) -> Result<()> {
        self.inner.defragment().await
    }

    async fn head(&self) -> Result<Revision> {
        self.inner.head().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}
