//! A minimal fake API server that supports list and watch.

use std::convert::Infallible;
use std::sync::Arc;

use http::{Request, Response};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc};

/// A fake API server with initial objects, and channels for sending watch events later.
#[derive(Clone)]
pub(crate) struct FakeApiServer {
    services: Arc<FakeResource>,
    slices: Arc<FakeResource>,
    service_cidrs: Arc<FakeResource>,
    nodes: Arc<FakeResource>,
    pods: Arc<FakeResource>,
    config_maps: Arc<FakeResource>,
}

struct FakeResource {
    items: Vec<Value>,
    events: mpsc::UnboundedSender<Value>,
    queue: Mutex<mpsc::UnboundedReceiver<Value>>,
}

impl FakeResource {
    fn new(items: Vec<Value>) -> Arc<Self> {
        let (events, queue) = mpsc::unbounded_channel();
        Arc::new(Self { items, events, queue: Mutex::new(queue) })
    }
}

impl FakeApiServer {
    pub(crate) fn new(services: Vec<Value>, slices: Vec<Value>) -> Self {
        let [services, slices, ranges, pods, maps] =
            [services, slices, vec![], vec![], vec![]].map(FakeResource::new);
        Self {
            services,
            slices,
            service_cidrs: ranges,
            nodes: FakeResource::new(vec![]),
            pods,
            config_maps: maps,
        }
    }

    /// Sets the initial ServiceCIDRs.
    pub(crate) fn with_service_cidrs(self, ranges: Vec<Value>) -> Self {
        Self { service_cidrs: FakeResource::new(ranges), ..self }
    }

    /// Sets the initial Nodes.
    pub(crate) fn with_nodes(self, nodes: Vec<Value>) -> Self {
        Self { nodes: FakeResource::new(nodes), ..self }
    }

    pub(crate) fn client(&self) -> kube::Client {
        let cluster = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let cluster = cluster.clone();
            async move { Ok::<_, Infallible>(cluster.handle(request.uri().to_string()).await) }
        });
        kube::Client::new(service, "default")
    }

    /// Sends a watch event: `ADDED`, `MODIFIED` or `DELETED`.
    pub(crate) fn send(&self, event: &str, object: Value) {
        let kind = match () {
            () if object["addressType"].is_string() => &self.slices,
            () if object["spec"]["cidrs"].is_array() => &self.service_cidrs,
            () if object["kind"] == "Pod" => &self.pods,
            () if object["kind"] == "ConfigMap" => &self.config_maps,
            () => &self.services,
        };
        kind.events.send(json!({"type": event, "object": object})).expect("the watch is there");
    }

    async fn handle(&self, uri: String) -> Response<Body> {
        let kind = match () {
            () if uri.contains("/servicecidrs") => &self.service_cidrs,
            () if uri.contains("/services") => &self.services,
            () if uri.contains("/nodes") => &self.nodes,
            () if uri.contains("/pods") => &self.pods,
            () if uri.contains("/configmaps") => &self.config_maps,
            () => &self.slices,
        };
        if uri.contains("watch=true") {
            // Each watch request returns one event; the client reconnects for the next.
            let event = kind.queue.lock().await.recv().await.unwrap_or_default();
            return Response::new(Body::from(format!("{event}\n").into_bytes()));
        }
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": kind.items});
        Response::new(Body::from(list.to_string().into_bytes()))
    }
}

/// Serializes an object with the given resourceVersion, as the API server would return it.
pub(crate) fn with_resource_version(object: &impl serde::Serialize, version: u64) -> Value {
    let mut object = serde_json::to_value(object).expect("an object");
    object["metadata"]["resourceVersion"] = json!(version.to_string());
    object
}
