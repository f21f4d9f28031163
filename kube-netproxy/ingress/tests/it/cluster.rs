//! The least API server that a watch needs: it lists once, sends what it is given, and remembers what is written.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc};

struct Kind {
    items: Vec<Value>,
    events: mpsc::UnboundedSender<Value>,
    queue: Mutex<mpsc::UnboundedReceiver<Value>>,
}

struct Shared {
    kinds: HashMap<&'static str, Kind>,
    written: mpsc::UnboundedSender<Value>,
    patches: Mutex<mpsc::UnboundedReceiver<Value>>,
}

#[derive(Clone)]
pub(crate) struct Cluster(Arc<Shared>);

impl Cluster {
    /// Objects by the end of their kind's path.
    pub(crate) fn new<const N: usize>(kinds: [(&'static str, Vec<Value>); N]) -> Self {
        let kind = |items| {
            let (events, queue) = mpsc::unbounded_channel();
            Kind { items, events, queue: Mutex::new(queue) }
        };
        let kinds = kinds.into_iter().map(|(path, items)| (path, kind(items))).collect();
        let (written, patches) = mpsc::unbounded_channel();
        Self(Arc::new(Shared { kinds, written, patches: Mutex::new(patches) }))
    }

    pub(crate) fn client(&self) -> kube::Client {
        let cluster = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let cluster = cluster.clone();
            async move {
                Ok::<_, Infallible>(Response::new(Body::from(cluster.answer(request).await.into_bytes())))
            }
        });
        kube::Client::new(service, "default")
    }

    /// Sends a watch event.
    pub(crate) fn send(&self, kind: &str, event: Value) {
        self.0.kinds[kind].events.send(event).expect("the watch is there");
    }

    /// What was patched next.
    pub(crate) async fn patched(&self) -> Value {
        let next = async { self.0.patches.lock().await.recv().await };
        tokio::time::timeout(std::time::Duration::from_secs(20), next)
            .await
            .expect("a patch")
            .expect("a value")
    }

    async fn answer(&self, request: Request<Body>) -> String {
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
                // One event per watch: the client comes back for the next.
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
