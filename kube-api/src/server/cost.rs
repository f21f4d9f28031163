//! Measures the cost of tracking `managedFields`. Run with
//! `cargo test -p kube-api --lib server::cost -- --ignored --nocapture`, preferably with `--release`.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tokio::time::Instant;
use tower::ServiceExt;

use crate::{ApiServer, AsUser, User};

const PODS: &str = "/api/v1/namespaces/default/pods";
const COUNT: u32 = 2000;

async fn send(service: &AsUser, method: Method, target: &str, kind: &str, body: &Value) -> usize {
    let request = Request::builder().method(method).uri(target);
    let request = request.header("content-type", kind).header("user-agent", "kubelet/v1.35");
    let request = request.body(Full::new(Bytes::from(body.to_string()))).unwrap();
    let response = service.clone().oneshot(request).await.unwrap();
    let is_ok = response.status().is_success();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    assert!(is_ok, "{bytes:?}");
    bytes.len()
}

async fn measure(label: &str, write: impl AsyncFn(u32) -> usize) -> Duration {
    let (start, mut size) = (Instant::now(), 0);
    for at in 0..COUNT {
        size += write(at).await;
    }
    let each = start.elapsed() / COUNT;
    let size = size / COUNT as usize;
    let _ = writeln!(std::io::stderr(), "{label}: {each:?}, {size} bytes");
    each
}

fn pod(at: u32) -> Value {
    let variables: Vec<Value> = (0..8).map(|at| json!({"name": format!("V{at}"), "value": "x"})).collect();
    let probe = json!({"httpGet": {"path": "/healthz", "port": 80}, "periodSeconds": 5});
    let container = json!({
        "name": "web", "image": "registry/web:1", "env": variables, "ports": [{"containerPort": 80}],
        "livenessProbe": probe, "readinessProbe": probe, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}},
    });
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("p{at}"), "labels": {"app": "web"}}, "spec": {
        "containers": [container], "volumes": [{"name": "data", "emptyDir": {}}],
    }})
}

fn status(at: u32, round: u32) -> Value {
    let condition = |ty: &str| json!({"type": ty, "status": if round.is_multiple_of(2) { "True" } else { "False" }, "lastTransitionTime": "2026-01-02T03:04:05Z"});
    let conditions = ["Initialized", "Ready", "ContainersReady", "PodScheduled"].map(condition);
    json!({"status": {"phase": "Running", "podIP": format!("10.0.{}.{}", at / 250, at % 250), "conditions": conditions}})
}

#[tokio::test]
#[ignore = "it measures, and is run by hand"]
async fn managed_fields_write_overhead() {
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).build().await.unwrap();
    let service = server.as_user(User::admin());
    let account = json!({"metadata": {"name": "default"}});
    send(&service, Method::POST, "/api/v1/namespaces/default/serviceaccounts", "application/json", &account)
        .await;
    measure("create", async |at| send(&service, Method::POST, PODS, "application/json", &pod(at)).await)
        .await;
    const MERGE: &str = "application/strategic-merge-patch+json";
    let statuses = async |label: &str, round: u32| {
        let patch = async |at: u32| {
            let target = format!("{PODS}/p{at}/status");
            send(&service, Method::PATCH, &target, MERGE, &status(at, round)).await
        };
        measure(label, patch).await
    };
    let labels = async |label: &str, value: &str| {
        let body = json!({"metadata": {"labels": {"v": value}}});
        measure(label, async |at| send(&service, Method::PATCH, &format!("{PODS}/p{at}"), MERGE, &body).await)
            .await
    };
    statuses("first status", 0).await;
    statuses("status", 1).await;
    labels("label", "1").await;
    let clear = json!({"metadata": {"managedFields": [{}]}});
    measure("clear", async |at| send(&service, Method::PATCH, &format!("{PODS}/p{at}"), MERGE, &clear).await)
        .await;
    statuses("status without owners", 2).await;
    labels("label without owners", "2").await;
    let kind = Arc::clone(kube_api_kinds::kinds::Kinds::builtin().find("", "v1", "pods").unwrap());
    let scope = kube_api_kinds::apply::ManagedFieldsScope::new(
        &kind,
        kube_api_kinds::kinds::ResourceOrSubresource::MainResource,
    );
    let mut object = pod(0);
    kind.default(&mut object);
    let writer = kube_api_kinds::apply::FieldManager {
        name: "kubelet",
        operation: kube_api_kinds::apply::ManagedFieldsOperation::Update,
        api_version: "v1".to_owned(),
        subresource: "",
        time: "2026-01-02T03:04:05Z".to_owned(),
    };
    measure("owners of a new pod", async |_| {
        kube_api_kinds::apply::managed_fields_after_create(&object, &scope, &writer).len()
    })
    .await;
}
