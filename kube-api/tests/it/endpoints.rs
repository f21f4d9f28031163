//! The endpoints of the `kubernetes` Service with several API servers.

use std::sync::Arc;
use std::time::Duration;

use kube_api::{ApiServer, Config, EndpointReconciler, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};

use crate::raw::AdminFixture;

async fn start(store: &Arc<MemoryStore>, last: u8, endpoints: EndpointReconciler) -> AdminFixture {
    let config = Config { advertise_address: [192, 0, 2, last].into(), ..Config::default() };
    let builder = ApiServer::builder(Arc::clone(store) as _)
        .config(Config { endpoint_reconciler: endpoints, ..config });
    let server = builder.build().await.unwrap();
    AdminFixture { service: server.as_user(User::admin()), server }
}

/// Returns the last octet of each endpoint address, and asserts that the Endpoints and the EndpointSlice agree.
async fn endpoint_octets(admin: &AdminFixture) -> Vec<u8> {
    let endpoints = admin.get("/api/v1/namespaces/default/endpoints/kubernetes").await.ok();
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
    let slice = admin.get(slices).await.ok();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let last = |address: &Value| address.as_str().unwrap().rsplit('.').next().unwrap().parse().unwrap();
    let all: Vec<u8> =
        list(&endpoints["subsets"][0]["addresses"]).iter().map(|one| last(&one["ip"])).collect();
    let sliced: Vec<u8> = list(&slice["endpoints"]).iter().map(|one| last(&one["addresses"][0])).collect();
    assert_eq!(all, sliced);
    all
}

#[tokio::test(start_paused = true)]
async fn lease_endpoint_reconciler_lists_live_servers() {
    let store = Arc::new(MemoryStore::new());
    let start = async |last| start(&store, last, EndpointReconciler::Lease).await;
    let one = start(1).await;
    let two = start(2).await;
    assert_eq!(endpoint_octets(&one).await, [1, 2]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(endpoint_octets(&one).await, [1, 2]);
    // One server shuts down gracefully, and another one just disappears.
    two.server.drain(Duration::ZERO).await;
    assert_eq!(endpoint_octets(&one).await, [1]);
    let three = start(3).await;
    assert_eq!(endpoint_octets(&one).await, [1, 3]);
    drop(three);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(endpoint_octets(&one).await, [1]);
    // A deleted Endpoints object is recreated.
    one.delete("/api/v1/namespaces/default/endpoints/kubernetes").await.ok();
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(endpoint_octets(&one).await, [1]);
    one.server.drain(Duration::ZERO).await;
    assert_eq!(endpoint_octets(&one).await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn master_count_and_none_endpoint_reconcilers_follow_settings() {
    let store = Arc::new(MemoryStore::new());
    let count = EndpointReconciler::MasterCount(2);
    let one = start(&store, 1, count).await;
    let two = start(&store, 2, count).await;
    drop(one);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(endpoint_octets(&two).await, [1, 2]);
    let three = start(&store, 3, count).await;
    assert_eq!(endpoint_octets(&three).await.len(), 2);
    let path = "/api/v1/namespaces/default/endpoints/kubernetes";
    let other = start(&Arc::default(), 4, EndpointReconciler::None).await;
    assert_eq!(other.get(path).await.code, 404);
    let none = json!({"metadata": {"name": "kubernetes"}});
    other.post("/api/v1/namespaces/default/endpoints", none).await.ok();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(other.get(path).await.ok().get("subsets"), None);
}
