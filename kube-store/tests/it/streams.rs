//! Tests of watch streams on an unresponsive store.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt, stream};
use kube_store::{
    EtcdServer, LeaseRequest, LeaseResponse, Member, MemoryStore, RangeRequest, RangeResponse, Result,
    Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use kube_store::internal::wire::etcdserverpb as pb;
use pb::watch_request::RequestUnion;

/// A store whose `watch` never returns, like a member without a leader. It signals each call on a semaphore.
#[derive(Debug)]
struct HangingWatchStore(MemoryStore, Arc<Semaphore>);

#[async_trait]
impl Store for HangingWatchStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        self.0.range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.0.txn(request).await
    }

    async fn watch(&self, _: WatchRequest) -> Result<WatchStream> {
        self.1.add_permits(1);
        std::future::pending().await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.0.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.0.lease(request).await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.0.status().await
    }
}

/// On shutdown, the server ends a watch stream cleanly even while a store call is pending.
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_ends_watch_stream_despite_hanging_store() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let watch_called = Arc::new(Semaphore::new(0));
    let stop = CancellationToken::new();
    let store = Arc::new(HangingWatchStore(MemoryStore::new(), watch_called.clone()));
    let serving = tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, stop.clone()));
    let channel = Channel::from_shared(endpoint).unwrap().connect().await.unwrap();
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter([request]).chain(stream::pending());
    let mut client = pb::watch_client::WatchClient::new(channel);
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    watch_called.acquire().await.unwrap().forget();
    stop.cancel();
    let last = responses.message().await;
    assert!(matches!(last, Ok(None)), "it ends well: {last:?}");
    drop((client, responses));
    serving.await.unwrap().unwrap();
}
