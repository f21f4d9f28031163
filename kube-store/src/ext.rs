//! Convenience methods on top of the `Store` trait.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::{
    Compare, DeleteRequest, DeleteResponse, Error, KeyRange, KeyValue, LeaseRequest, LeaseResponse,
    Maintenance, Metadata, Op, OpResult, PutRequest, PutResponse, RangeRequest, RangeResponse, Result,
    Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

/// The outcome of a compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swap {
    /// The write succeeded at this revision.
    Done(Revision),
    /// The comparison failed; this is the key's current state, read in the same transaction.
    Conflict(Option<KeyValue>),
}

/// Convenience methods for common operations on a [`Store`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use kube_store::{MemoryStore, PutRequest, StoreExt, Swap};
///
/// let store = MemoryStore::new();
/// let seen = store.put("leader", "a").await?;
///
/// // Of two writers that have seen the same revision, only the first succeeds.
/// assert!(matches!(store.put_if(PutRequest::new("leader", "b"), seen).await?, Swap::Done(_)));
/// let second = store.put_if(PutRequest::new("leader", "c"), seen).await?;
/// assert!(matches!(second, Swap::Conflict(Some(current)) if current.value == "b"));
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait StoreExt: Store {
    /// Reads one key.
    async fn get(&self, key: impl Into<Bytes> + Send) -> Result<Option<KeyValue>> {
        let request = RangeRequest::key(key);
        Ok(self.range(request).await?.kvs.pop())
    }

    /// Reads all keys that start with `prefix`.
    async fn list(&self, prefix: impl Into<Bytes> + Send) -> Result<RangeResponse> {
        let request = RangeRequest::prefix(prefix);
        self.range(request).await
    }

    /// Reads up to `limit` keys that start with `prefix`, after the key `after`, at `revision` (`None`: the current one; give
    /// the first page's revision for the following pages).
    async fn list_page(
        &self,
        prefix: impl Into<Bytes> + Send,
        after: Option<Bytes>,
        limit: usize,
        revision: Option<Revision>,
    ) -> Result<RangeResponse> {
        let prefix = KeyRange::Prefix(prefix.into());
        let range = match (after, prefix.end()) {
            (None, _) => prefix,
            (Some(after), end) => {
                let start = Bytes::from([after.as_ref(), &[0]].concat());
                end.map_or_else(|| KeyRange::From(start.clone()), |end| KeyRange::Range(start.clone(), end))
            }
        };
        self.range(RangeRequest { revision, limit, ..RangeRequest::new(range) }).await
    }

    /// Writes one key.
    async fn put(&self, key: impl Into<Bytes> + Send, value: impl Into<Bytes> + Send) -> Result<Revision> {
        let put = PutRequest::new(key, value);
        Ok(self.put_with(put).await?.revision)
    }

    /// Writes one key, with all the options of a [`PutRequest`].
    async fn put_with(&self, put: PutRequest) -> Result<PutResponse> {
        match single_result(self.txn(TxnRequest::of([Op::Put(put)])).await?)? {
            OpResult::Put(response) => Ok(response),
            _ => Err(response_mismatch()),
        }
    }

    /// Compare-and-swap: writes a key only if its mod revision is `expected` (0: it does not exist).
    #[doc(alias("compare_and_swap", "cas"))]
    async fn put_if(&self, put: PutRequest, expected: Revision) -> Result<Swap> {
        let key = put.key.clone();
        compare_and_swap(self, key, expected, put.into()).await
    }

    /// Writes a key only if it does not exist.
    async fn create_if_absent(
        &self,
        key: impl Into<Bytes> + Send,
        value: impl Into<Bytes> + Send,
    ) -> Result<Swap> {
        let put = PutRequest::new(key, value);
        self.put_if(put, 0).await
    }

    /// Deletes one key; the response has the number of keys deleted.
    async fn delete(&self, key: impl Into<Bytes> + Send) -> Result<DeleteResponse> {
        let delete = DeleteRequest::key(key);
        self.delete_with(delete).await
    }

    /// Deletes keys, with all the options of a [`DeleteRequest`].
    async fn delete_with(&self, delete: DeleteRequest) -> Result<DeleteResponse> {
        match single_result(self.txn(TxnRequest::of([Op::Delete(delete)])).await?)? {
            OpResult::Delete(response) => Ok(response),
            _ => Err(response_mismatch()),
        }
    }

    /// Deletes a key only if its mod revision is `expected`.
    async fn delete_if(&self, key: impl Into<Bytes> + Send, expected: Revision) -> Result<Swap> {
        let key = key.into();
        compare_and_swap(self, key.clone(), expected, DeleteRequest::key(key).into()).await
    }

    /// Returns the store's current revision.
    async fn revision(&self) -> Result<Revision> {
        self.head().await
    }
}

impl<S: Store + ?Sized> StoreExt for S {}

async fn compare_and_swap<S: Store + ?Sized>(
    store: &S,
    key: Bytes,
    expected: Revision,
    op: Op,
) -> Result<Swap> {
    let txn = TxnRequest::of([op])
        .when(Compare::mod_revision_eq(key.clone(), expected))
        .or_else(RangeRequest::key(key));
    let response = store.txn(txn).await?;
    let revision = response.revision;
    match (response.succeeded, single_result(response)?) {
        (true, _) => Ok(Swap::Done(revision)),
        (false, OpResult::Range(mut range)) => Ok(Swap::Conflict(range.kvs.pop())),
        _ => Err(response_mismatch()),
    }
}

fn single_result(mut response: TxnResponse) -> Result<OpResult> {
    response.results.pop().ok_or_else(response_mismatch)
}

fn response_mismatch() -> Error {
    Error::corrupt("store response does not match the requested operation")
}

#[async_trait]
impl<S: Store + ?Sized> Store for Arc<S> {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        (**self).range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        (**self).txn(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        (**self).watch(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        (**self).compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        (**self).lease(request).await
    }

    fn metadata(&self) -> Option<&dyn Metadata> {
        (**self).metadata()
    }

    fn maintenance(&self) -> Option<&dyn Maintenance> {
        (**self).maintenance()
    }

    async fn head(&self) -> Result<Revision> {
        (**self).head().await
    }

    async fn failed(&self) -> Error {
        (**self).failed().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        (**self).status().await
    }
}
