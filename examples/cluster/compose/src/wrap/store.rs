use std::fmt::Debug;

use kube_store::{
    LeaseRequest, LeaseResponse, Maintenance, Metadata, RangeRequest, RangeResponse, Result, Revision, Store,
    StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

wrapper! {
    /// A decorator for a [`Store`]. See [the module](super).
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// use std::sync::atomic::{AtomicU64, Ordering};
    ///
    /// use kube_cluster::wrap::{StoreWrapper, WrapperAdapter, async_trait};
    /// use kube_store::{MemoryStore, Store, StoreExt, TxnRequest, TxnResponse};
    ///
    /// #[derive(Debug)]
    /// struct Counted {
    ///     inner: MemoryStore,
    ///     transactions: AtomicU64,
    /// }
    ///
    /// #[async_trait]
    /// impl StoreWrapper for Counted {
    ///     fn inner(&self) -> &dyn Store {
    ///         &self.inner
    ///     }
    ///
    ///     async fn txn(&self, request: TxnRequest) -> kube_store::Result<TxnResponse> {
    ///         self.transactions.fetch_add(1, Ordering::Relaxed);
    ///         self.inner.txn(request).await
    ///     }
    /// }
    ///
    /// let store = WrapperAdapter(Counted { inner: MemoryStore::new(), transactions: 0.into() });
    /// store.put("/greeting", "hello").await?;
    /// assert_eq!(store.0.transactions.load(Ordering::Relaxed), 1);
    /// # Ok(())
    /// # }
    /// ```
    StoreWrapper: [Send + Sync + Debug + 'static] for Store
    async {
        fn range(&self, request: RangeRequest) -> Result<RangeResponse>;
        fn txn(&self, request: TxnRequest) -> Result<TxnResponse>;
        fn watch(&self, request: WatchRequest) -> Result<WatchStream>;
        fn compact(&self, revision: Revision) -> Result<()>;
        fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse>;
        fn head(&self) -> Result<Revision>;
        fn failed(&self) -> kube_store::Error;
        fn status(&self) -> Result<StoreStatus>;
    }
    sync {
        fn metadata(&self) -> Option<&dyn Metadata>;
        fn maintenance(&self) -> Option<&dyn Maintenance>;
    }
}
