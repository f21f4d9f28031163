use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_trait::async_trait;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use kube_store::{
    LeaseRequest, LeaseResponse, MemoryStore, RangeRequest, RangeResponse, Result, Revision, Store, StoreExt,
    StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::{ApiServer, Body, User};

const WRITE_LATENCY: Duration = Duration::from_millis(10);

/// A store with slow writes, which compacts a revision just before it is read while `compactions` last.
#[derive(Debug)]
struct BusyStore {
    inner: MemoryStore,
    compactions: AtomicUsize,
}

#[async_trait]
impl Store for BusyStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        if request.revision.is_some() && self.compactions.load(Relaxed) > 0 {
            self.compactions.fetch_sub(1, Relaxed);
            self.inner.compact(self.inner.put("/other", "").await?).await?;
        }
        self.inner.range(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        self.inner.watch(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        tokio::time::sleep(WRITE_LATENCY).await;
        self.inner.txn(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}

async fn start() -> (Arc<BusyStore>, ApiServer) {
    let store = Arc::new(BusyStore { inner: MemoryStore::new(), compactions: AtomicUsize::new(0) });
    (store.clone(), ApiServer::builder(store).build().await.unwrap())
}

async fn send(server: &ApiServer, request: Request<Body>) -> (StatusCode, Value) {
    let (head, body) = server.as_user(User::admin()).oneshot(request).await.unwrap().into_parts();
    (head.status, serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn list_survives_compaction_unless_its_token_names_the_revision() {
    let (store, server) = start().await;
    for name in ["a", "b"] {
        let event = json!({"metadata": {"name": name, "namespace": "default"}}).to_string();
        store.put(format!("/registry/core/events/default/{name}"), event).await.unwrap();
    }
    let list = async |compactions: usize, token: &Value| {
        store.compactions.store(compactions, Relaxed);
        let path = format!("/api/v1/events?limit=1&continue={}", token.as_str().unwrap_or_default());
        send(&server, Request::get(path).body(Body::empty()).unwrap()).await
    };

    let (_, first) = list(2, &Value::Null).await;
    assert_eq!(first["items"][0]["metadata"]["name"], "a");

    let (code, expired) = list(1, &first["metadata"]["continue"]).await;
    assert_eq!(code, 410);

    let (_, second) = list(2, &expired["metadata"]["continue"]).await;
    assert_eq!(second["items"][0]["metadata"]["name"], "b");

    assert_eq!(list(usize::MAX, &Value::Null).await.0, 429);
}

#[tokio::test(start_paused = true)]
async fn service_that_times_out_while_allocating_leaks_no_node_ports() {
    let (store, server) = start().await;
    let ports = Vec::from_iter((1..=200).map(|port| json!({"name": format!("p{port}"), "port": port})));
    let service = json!({"metadata": {"name": "a"}, "spec": {"type": "NodePort", "ports": ports}});
    let request = Request::post("/api/v1/namespaces/default/services?timeout=1s");
    let request = request.header("content-type", "application/json").body(service.to_string().into());
    assert_eq!(send(&server, request.unwrap()).await.0, 504);

    tokio::time::sleep(1000 * WRITE_LATENCY).await;
    // The store may complete the one write that was under way.
    assert!(store.list("/registry/ranges/nodeports/").await.unwrap().kvs.len() <= 1);
}
