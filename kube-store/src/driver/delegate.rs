//! Forwards the `Store` trait from the public stores to their driver.

/// Implements [`Store`](crate::Store) for a newtype around a [`MvccDriver`](super::MvccDriver).
macro_rules! delegate {
    ($store:ty) => {
        #[async_trait]
        impl Store for $store {
            // The frequently called `Store` methods return the driver's futures directly, to avoid boxing
            // them twice.
            fn range<'a, 'async_trait>(
                &'a self,
                request: RangeRequest,
            ) -> futures::future::BoxFuture<'async_trait, Result<RangeResponse>>
            where
                'a: 'async_trait,
                Self: 'async_trait,
            {
                self.0.range(request)
            }

            fn txn<'a, 'async_trait>(
                &'a self,
                request: TxnRequest,
            ) -> futures::future::BoxFuture<'async_trait, Result<TxnResponse>>
            where
                'a: 'async_trait,
                Self: 'async_trait,
            {
                self.0.txn(request)
            }

            async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
                self.0.watch(request).await
            }

            async fn compact(&self, revision: Revision) -> Result<()> {
                self.0.compact(revision).await
            }

            async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
                self.0.lease(request).await
            }

            async fn records(
                &self,
                changes: Vec<(bytes::Bytes, Option<bytes::Bytes>)>,
            ) -> Result<std::collections::BTreeMap<bytes::Bytes, bytes::Bytes>> {
                self.0.records(changes).await
            }

            async fn swap_records(
                &self,
                expected: (bytes::Bytes, Option<bytes::Bytes>),
                changes: Vec<(bytes::Bytes, Option<bytes::Bytes>)>,
            ) -> Result<bool> {
                self.0.swap_records(expected, changes).await
            }

            fn records_version(&self) -> u64 {
                self.0.records_version()
            }

            async fn places(
                &self,
                revision: Revision,
            ) -> Result<Option<std::collections::BTreeMap<bytes::Bytes, u32>>> {
                self.0.places(revision).await
            }

            async fn raise_revision(&self, revision: Revision) -> Result<bool> {
                self.0.raise_revision(revision).await
            }

            async fn defragment(&self) -> Result<()> {
                self.0.defragment().await
            }

            async fn failed(&self) -> $crate::Error {
                self.0.failed().await
            }

            async fn status(&self) -> Result<StoreStatus> {
                self.0.status().await
            }
        }
    };
}
pub(crate) use delegate;
