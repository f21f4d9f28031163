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

            fn metadata(&self) -> Option<&dyn $crate::Metadata> {
                self.0.metadata()
            }

            fn maintenance(&self) -> Option<&dyn $crate::Maintenance> {
                self.0.maintenance()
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
