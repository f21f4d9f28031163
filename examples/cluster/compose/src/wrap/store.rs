use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use kube_store::{
    LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result, Revision, Store, StoreStatus,
    TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

wrapper! {
    /// A decorator for a [`Store`]. See [the module](super).
    StoreWrapper: [Send + Sync + Debug + 'static] for Store
    async {
        fn range(&self, request: RangeRequest) -> Result<RangeResponse>;
        fn txn(&self, request: TxnRequest) -> Result<TxnResponse>;
        fn watch(&self, request: WatchRequest) -> Result<WatchStream>;
        fn compact(&self, revision: Revision) -> Result<()>;
        fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse>;
        fn records(&self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<BTreeMap<Bytes, Bytes>>;
        fn swap_records(&self, expected: (Bytes, Option<Bytes>), changes: Vec<(Bytes, Option<Bytes>)>) -> Result<bool>;
        fn places(&self, revision: Revision) -> Result<Option<BTreeMap<Bytes, u32>>>;
        fn raise_revision(&self, revision: Revision) -> Result<bool>;
        fn defragment(&self) -> Result<()>;
        fn head(&self) -> Result<Revision>;
        fn status(&self) -> Result<StoreStatus>;
    }
    sync {
        fn records_version(&self) -> u64;
    }
}
