//! API Priority and Fairness, and graceful shutdown.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use kube_api::auth::AuthorizationMode;
use kube_api::serve::ClientCertificate;
use kube_api::{ApiServer, Body, Config, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;
use tokio::time::Instant;
use tower::ServiceExt;

use crate::raw::{AdminFixture, collect};

const GROUP: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/services";

async fn server(store: &Arc<MemoryStore>, seats: usize) -> AdminFixture {
    let config =
        Config { max_requests_inflight: seats, max_mutating_requests_inflight: 0, ..Config::default() };
    let builder = ApiServer::builder(store.clone()).config(config);
    let server = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap();
    AdminFixture { service: server.as_component(User::admin()), server }
}

/// Sends a GET as an external client with the kube-proxy certificate.
async fn external_get(admin: &AdminFixture, target: &str) -> Response<Body> {
    let mut request = Request::get(target).body(Full::<Bytes>::default()).unwrap();
    let proxy = ClientCertificate { common_name: "system:kube-proxy".to_owned(), organizations: Vec::new() };
    request.extensions_mut().insert(proxy);
    admin.server.clone().oneshot(request).await.unwrap()
}

/// Sends a kubelet's request whose body never arrives, so that it keeps its seat or its place in the queue.
async fn stalled_kubelet_request(admin: &AdminFixture) -> impl Sized {
    let body = StreamBody::new(futures::stream::pending::<std::io::Result<Frame<Bytes>>>());
    let mut request = Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews").body(body).unwrap();
    let organizations = vec!["system:nodes".to_owned()];
    request
        .extensions_mut()
        .insert(ClientCertificate { common_name: "system:node:a".to_owned(), organizations });

    let mut response = Box::pin(admin.server.clone().oneshot(request));
    assert!(futures::poll!(response.as_mut()).is_pending());
    response
}

fn flow_schema(level: &str) -> Value {
    json!({"metadata": {"name": "mine"}, "spec": {
        "matchingPrecedence": 50, "priorityLevelConfiguration": {"name": level}, "rules": [{
            "subjects": [{"kind": "User", "user": {"name": "system:kube-proxy"}}],
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"]}]}]}})
}

/// Waits until a FlowSchema's `Dangling` condition has this status.
async fn wait_for_dangling(admin: &AdminFixture, name: &str, status: &str) -> Value {
    let deadline = Deadline::start();
    loop {
        // The FlowSchema is briefly missing while it is recreated.
        let schema = admin.get(&format!("{GROUP}/flowschemas/{name}")).await.json();
        let condition = &schema["status"]["conditions"][0];
        if condition["type"] == "Dangling" && condition["status"] == status {
            return schema;
        }
        deadline.sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn apf_applies_custom_flow_schema_and_priority_level() {
    let admin = server(&Arc::new(MemoryStore::new()), 600).await;
    let before = external_get(&admin, SERVICES).await;
    assert!(before.headers()["x-kubernetes-pf-flowschema-uid"].len() == 36);
    drop(before);
    admin.post(&format!("{GROUP}/flowschemas"), flow_schema("small")).await.ok();
    wait_for_dangling(&admin, "mine", "True").await;
    let level = json!({"metadata": {"name": "small"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}}}});
    let level = admin.post(&format!("{GROUP}/prioritylevelconfigurations"), level).await.ok();
    let mine = wait_for_dangling(&admin, "mine", "False").await;
    // The priority level has no seats, so it rejects every request.
    let refused = collect(external_get(&admin, SERVICES).await).await;
    assert_eq!(refused.headers["x-kubernetes-pf-flowschema-uid"], mine["metadata"]["uid"].as_str().unwrap());
    assert_eq!(
        refused.headers["x-kubernetes-pf-prioritylevel-uid"],
        level["metadata"]["uid"].as_str().unwrap()
    );
    assert_eq!(refused.headers["retry-after"], "1");
    let (code, reason, message) = refused.status();
    assert_eq!((code, reason.as_str()), (429, "TooManyRequests"));
    assert_eq!(message, "Too many requests, please try again later.");
    admin.get(SERVICES).await.ok();
    let metrics = String::from_utf8(admin.get("/metrics").await.bytes.to_vec()).unwrap();
    for line in [
        "apiserver_flowcontrol_nominal_limit_seats{priority_level=\"small\"} 0",
        "apiserver_flowcontrol_rejected_requests_total{priority_level=\"small\",flow_schema=\"mine\",reason=\"concurrency-limit\"} 1",
        "apiserver_storage_objects{resource=\"flowschemas.flowcontrol.apiserver.k8s.io\"} 12",
        "apiserver_current_inflight_requests{request_kind=\"readOnly\"} 0",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
}

#[tokio::test]
async fn apf_default_objects_are_created_once_and_restored() {
    let store = Arc::new(MemoryStore::new());
    let admin = server(&store, 600).await;
    for name in ["exempt", "probes", "system-nodes", "global-default", "catch-all"] {
        wait_for_dangling(&admin, name, "False").await;
    }
    let versions = async |admin: &AdminFixture| {
        let mut versions = Vec::new();
        for plural in ["flowschemas", "prioritylevelconfigurations"] {
            let list = admin.get(&format!("{GROUP}/{plural}")).await.ok();
            versions.extend(
                list["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|item| item["metadata"]["resourceVersion"].clone()),
            );
        }
        versions
    };
    for name in ["service-accounts", "kube-scheduler", "system-node-high", "system-leader-election"] {
        wait_for_dangling(&admin, name, "False").await;
    }
    for name in ["kube-controller-manager", "kube-system-service-accounts"] {
        wait_for_dangling(&admin, name, "False").await;
    }
    let before = versions(&admin).await;
    assert_eq!(before.len(), 11 + 8);
    let again = server(&store, 600).await;
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    assert_eq!(versions(&again).await, before);
    // A deleted mandatory FlowSchema is recreated.
    admin.delete(&format!("{GROUP}/flowschemas/catch-all")).await.ok();
    wait_for_dangling(&admin, "catch-all", "False").await;
}

#[tokio::test(start_paused = true)]
async fn apf_queues_request_until_seat_is_free() {
    // With a server concurrency limit of 1, every priority level has one seat. The default levels borrow more
    // whenever seats are rebalanced, so this one must not.
    let admin = server(&Arc::new(MemoryStore::new()), 1).await;
    let level = json!({"metadata": {"name": "one-seat"}, "spec": {"type": "Limited", "limited": {
        "borrowingLimitPercent": 0, "limitResponse": {"type": "Queue", "queuing": {}}}}});
    admin.post(&format!("{GROUP}/prioritylevelconfigurations"), level).await.ok();
    admin.post(&format!("{GROUP}/flowschemas"), flow_schema("one-seat")).await.ok();
    wait_for_dangling(&admin, "mine", "False").await;

    let first = external_get(&admin, SERVICES).await;
    // Seats are rebalanced every 10 s.
    tokio::time::sleep(std::time::Duration::from_secs(11)).await;
    let mut second = Box::pin(external_get(&admin, SERVICES));
    assert!(futures::poll!(second.as_mut()).is_pending());
    admin.get(SERVICES).await.ok();
    first.into_body().collect().await.unwrap();
    assert_eq!(second.await.status(), 200);
    let watch = external_get(&admin, &format!("{SERVICES}?watch=1")).await;
    assert_eq!(external_get(&admin, SERVICES).await.status(), 200, "a watch that has begun takes no place");
    drop(watch);
}

/// Returns the milliseconds of four in-process steps: creating three pods, binding one, deleting it, and deleting the
/// other two as a collection.
async fn pod_step_millis(admin: &AdminFixture) -> Vec<u128> {
    let mut instants = vec![Instant::now()];
    for name in ["a", "b", "c"] {
        let spec =
            json!({"containers": [{"name": "main", "image": "web"}], "terminationGracePeriodSeconds": 0});
        admin.post(PODS, json!({"metadata": {"name": name}, "spec": spec})).await.ok();
    }
    instants.push(Instant::now());

    let binding = json!({"metadata": {"name": "a"}, "target": {"name": "a"}});
    admin.post(&format!("{PODS}/a/binding"), binding).await.ok();
    instants.push(Instant::now());

    for target in [&format!("{PODS}/a"), PODS] {
        admin.delete(target).await.ok();
        instants.push(Instant::now());
    }
    instants.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect()
}

#[tokio::test(start_paused = true)]
async fn apf_delays_bindings_and_deletions_while_kubelets_are_queued() {
    let admin = server(&Arc::new(MemoryStore::new()), 1).await;
    let account = json!({"metadata": {"name": "default"}});
    admin.post("/api/v1/namespaces/default/serviceaccounts", account).await.ok();

    let _seat = stalled_kubelet_request(&admin).await;
    assert_eq!(pod_step_millis(&admin).await, [0; 4]);

    // The priority level may have borrowed the one seat of each other level.
    let _queued = futures::future::join_all((0..10).map(|_| stalled_kubelet_request(&admin))).await;
    assert_eq!(pod_step_millis(&admin).await, [0, 20, 20, 40]);
}

#[tokio::test]
async fn graceful_shutdown_fails_readyz_and_ends_watches() {
    let admin = server(&Arc::new(MemoryStore::new()), 600).await;
    let ready = admin.get("/readyz?verbose").await;
    let text = String::from_utf8(ready.bytes.to_vec()).unwrap();
    for name in [
        "informer-sync",
        "shutdown",
        "poststarthook/crd-informer-synced",
        "poststarthook/storage-readiness",
        "autoregister-completion",
    ] {
        assert!(text.contains(&format!("[+]{name} ok\n")), "{text}");
    }
    let watch = external_get(&admin, &format!("{SERVICES}?watch=1")).await;
    admin.server.drain(std::time::Duration::ZERO).await;
    watch.into_body().collect().await.unwrap();
    let late = external_get(&admin, &format!("{SERVICES}?watch=1")).await;
    late.into_body().collect().await.unwrap();
    let ready = admin.get("/readyz").await;
    assert!(
        ready.code == 500
            && String::from_utf8_lossy(&ready.bytes).contains("[-]shutdown failed: reason withheld")
    );
    assert_eq!(
        (admin.get("/readyz?exclude=shutdown").await.code, admin.get("/livez").await.code),
        (200, 200)
    );
    assert_eq!(
        &admin.get("/readyz/shutdown").await.bytes[..],
        b"internal server error: process is shutting down\n"
    );
    assert_eq!(admin.get("/readyz/informer-sync").await.code, 200);
    admin.get(SERVICES).await.ok();
}
