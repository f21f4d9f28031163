//! Tests of the watch caches at startup.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use kube_store::{
    LeaseRequest, LeaseResponse, MemoryStore, RangeRequest, RangeResponse, Result, Revision, Store,
    StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};
use tower::ServiceExt;

use crate::{ApiServer, User};

/// A store that delays lists of pods.
#[derive(Debug)]
struct SlowPodStore {
    store: MemoryStore,
    delay: Duration,
}

#[async_trait]
impl Store for SlowPodStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        if request.range.start().starts_with(b"/registry/core/pods/") {
            tokio::time::sleep(self.delay).await;
        }
        self.store.range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.store.txn(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        self.store.watch(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.store.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.store.lease(request).await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.store.status().await
    }
}

#[tokio::test(start_paused = true)]
async fn startup_waits_a_limited_time_for_the_watch_caches() {
    for (seconds, readyz) in [(5, 200), (3600, 500)] {
        let store = SlowPodStore { store: MemoryStore::new(), delay: Duration::from_secs(seconds) };
        let server = ApiServer::builder(Arc::new(store)).build().await.unwrap();
        let request = Request::get("/readyz").body(Empty::<Bytes>::new()).unwrap();
        assert_eq!(server.as_user(User::admin()).oneshot(request).await.unwrap().status(), readyz);
    }
}
