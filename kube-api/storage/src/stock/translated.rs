//! A store wrapper that translates keys or values.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use kube_store::{
    Compare, KeyRange, KeyValue, LeaseRequest, LeaseResponse, Op, OpResult, PutRequest, RangeRequest,
    RangeResponse, Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

/// Translates keys and values between this server and an underlying store with another layout.
pub trait StoreTranslation: std::fmt::Debug + Send + Sync + Sized + 'static {
    /// Maps one of this server's keys or range bounds to the underlying store's key.
    fn key(&self, key: &Bytes) -> Bytes {
        key.clone()
    }

    /// Translates the value of a put. `compares` are the conditions of the enclosing transaction.
    fn write(&self, _put: &mut PutRequest, _compares: &[Compare]) -> Result<()> {
        Ok(())
    }

    /// Translates a key-value pair read from the underlying store.
    fn read(&self, kv: &mut KeyValue);

    /// Wraps `inner` in a store that applies this translation.
    fn over(self, inner: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(TranslatedStore { inner, translation: Arc::new(self) })
    }
}

#[derive(Debug)]
struct TranslatedStore<T> {
    inner: Arc<dyn Store>,
    translation: Arc<T>,
}

impl<T: StoreTranslation> TranslatedStore<T> {
    fn translate_range(&self, range: &mut KeyRange) {
        match range {
            KeyRange::Key(key) | KeyRange::Prefix(key) | KeyRange::From(key) => {
                *key = self.translation.key(key)
            }
            KeyRange::Range(start, end) => {
                *start = self.translation.key(start);
                *end = self.translation.key(end);
            }
            KeyRange::All => {}
        }
    }

    fn translate_txn(&self, txn: &mut TxnRequest) -> Result<()> {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Range(range) => self.translate_range(&mut range.range),
                Op::Delete(delete) => self.translate_range(&mut delete.range),
                Op::Txn(inner) => self.translate_txn(inner)?,
                Op::Put(put) => {
                    self.translation.write(put, &txn.compares)?;
                    put.key = self.translation.key(&put.key);
                }
            }
        }

        // The conditions come last, because `write` compares them with the untranslated key.
        for compare in &mut txn.compares {
            self.translate_range(&mut compare.range);
        }
        Ok(())
    }

    fn translate_results(&self, response: &mut TxnResponse) {
        for result in &mut response.results {
            match result {
                OpResult::Range(range) => self.read_all(&mut range.kvs),
                OpResult::Put(put) => self.read_all(&mut put.prev),
                OpResult::Delete(delete) => self.read_all(&mut delete.prev),
                OpResult::Txn(inner) => self.translate_results(inner),
            }
        }
    }

    fn read_all<'kv>(&self, kvs: impl IntoIterator<Item = &'kv mut KeyValue>) {
        for kv in kvs {
            self.translation.read(kv);
        }
    }
}

#[async_trait]
impl<T: StoreTranslation> Store for TranslatedStore<T> {
    async fn range(&self, mut request: RangeRequest) -> Result<RangeResponse> {
        self.translate_range(&mut request.range);
        let mut response = self.inner.range(request).await?;
        self.read_all(&mut response.kvs);
        Ok(response)
    }

    async fn txn(&self, mut request: TxnRequest) -> Result<TxnResponse> {
        self.translate_txn(&mut request)?;
        let mut response = self.inner.txn(request).await?;
        self.translate_results(&mut response);
        Ok(response)
    }

    async fn watch(&self, mut request: WatchRequest) -> Result<WatchStream> {
        self.translate_range(&mut request.range);
        let stream = self.inner.watch(request).await?;
        let revision = stream.revision();
        let progress = stream.progress();

        let translation = Arc::clone(&self.translation);
        let translated = stream.map_ok(move |mut response| {
            for event in &mut response.events {
                if let Some(previous) = &mut event.prev {
                    translation.read(previous);
                }
                translation.read(&mut event.kv);
            }
            response
        });
        Ok(WatchStream::new(revision, progress, translated))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    fn maintenance(&self) -> Option<&dyn kube_store::Maintenance> {
        self.inner.maintenance()
    }

    async fn head(&self) -> Result<Revision> {
        self.inner.head().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}
