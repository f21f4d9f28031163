//! A minimal fake API server that supports list and watch, and records patches and deletions.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc};

struct FakeResource {
    items: Vec<Value>,
    events: mpsc::UnboundedSender<Value>,
    queue: Mutex<mpsc::UnboundedReceiver<Value>>,
}

struct FakeApiServerState {
    kinds: HashMap<&'static str, FakeResource>,
    written: mpsc::UnboundedSender<Value>,
    patches: Mutex<mpsc::UnboundedReceiver<Value>>,
}

#[derive(Clone)]
pub(crate) struct FakeApiServer(Arc<FakeApiServerState>);

impl FakeApiServer {
    /// Creates a server with initial objects, keyed by the suffix of their resource path, such as `/services`.
    pub(crate) fn new<const N: usize>(kinds: [(&'static str, Vec<Value>); N]) -> Self {
        let kind = |items| {
            let (events, queue) = mpsc::unbounded_channel();
            FakeResource { items, events, queue: Mutex::new(queue) }
        };
        let kinds = kinds.into_iter().map(|(path, items)| (path, kind(items))).collect();
        let (written, patches) = mpsc::unbounded_channel();
        Self(Arc::new(FakeApiServerState { kinds, written, patches: Mutex::new(patches) }))
    }

    pub(crate) fn client(&self) -> kube::Client {
        let cluster = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let cluster = cluster.clone();
            async move {
                Ok::<_, Infallible>(Response::new(Body::from(cluster.handle(request).await.into_bytes())))
            }
        });
        kube::Client::new(service, "default")
    }

    /// Sends a watch event.
    pub(crate) fn send(&self, kind: &str, event: Value) {
        self.0.kinds[kind].events.send(event).expect("the watch is there");
    }

    /// Waits for the next patch or deletion, and returns it.
    pub(crate) async fn next_write(&self) -> Value {
        let next = async { self.0.patches.lock().await.recv().await };
        tokio::time::timeout(std::time::Duration::from_secs(20), next)
            .await
            .expect("a patch")
            .expect("a value")
    }

    async fn handle(&self, request: Request<Body>) -> String {
        let uri = request.uri().to_string();
        let kind = self
            .0
            .kinds
            .iter()
            .find(|(path, _)| request.uri().path().ends_with(**path))
            .map(|(_, kind)| kind);
        if request.method() == Method::DELETE {
            self.0.written.send(json!({"deleted": request.uri().path()})).expect("the test is there");
            return json!({"metadata": {}}).to_string();
        }
        if request.method() == Method::PATCH {
            let body = request.into_body().collect().await.expect("a body").to_bytes();
            self.0.written.send(serde_json::from_slice(&body).expect("JSON")).expect("the test is there");
            return json!({"metadata": {"name": "i", "namespace": "shop"}}).to_string();
        }
        match kind {
            Some(kind) if uri.contains("watch=true") => {
                // Each watch request returns one event; the client reconnects for the next.
                kind.queue.lock().await.recv().await.unwrap_or_default().to_string() + "\n"
            }
            None if uri.contains("watch=true") => std::future::pending().await,
            kind => {
                let items = kind.map(|kind| kind.items.clone()).unwrap_or_default();
                json!({"metadata": {"resourceVersion": "1"}, "items": items}).to_string()
            }
        }
    }
}
