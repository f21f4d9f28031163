//! Tests the metrics server against a fake API server, in paused tokio time.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use kube::Client;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::{Config, MetricsServer};

fn pod(name: &str, node: &str, phase: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop", "labels": {"app": name}}, "spec": {"nodeName": node}, "status": {"phase": phase}})
}

/// Returns the kubelet metrics of `n1` after `second` seconds: the node uses half a CPU, and each container a
/// tenth.
fn kubelet_metrics(second: u64) -> String {
    let at = 1_767_225_600_000 + second * 1000;
    let used = |share: f64| 100.0 + second as f64 * share;
    let mut text = format!(
        "node_cpu_usage_seconds_total {} {at}\nnode_memory_working_set_bytes 1048576 {at}\n",
        used(0.5)
    );
    for (pod, container) in [("web", "a"), ("web", "b"), ("done", "a"), ("stolen", "a")] {
        let labels = format!("{{container=\"{container}\",namespace=\"shop\",pod=\"{pod}\"}}");
        text += &format!("container_cpu_usage_seconds_total{labels} {} {at}\n", used(0.1));
        text += &format!("container_memory_working_set_bytes{labels} 2048 {at}\n");
        text += &format!("container_start_time_seconds{labels} 1767000000\n");
    }
    text
}

/// Returns a client for a fake API server with the nodes `n1`, whose kubelet responds, and `n2`, whose
/// kubelet does not. `scrapes` counts the scrapes of `n1`.
fn fake_api_client(scrapes: Arc<AtomicU64>) -> Client {
    let start = tokio::time::Instant::now();
    let service = tower::service_fn(move |request: Request<kube::client::Body>| {
        let path = request.uri().path().to_owned();
        let query = request.uri().query().unwrap_or_default().to_owned();
        let node = |name: &str| json!({"metadata": {"name": name}});
        let (status, text) = match path.as_str() {
            "/api/v1/nodes" if query.contains("continue=more") => {
                (200, json!({"items": [node("n2")]}).to_string())
            }
            "/api/v1/nodes" => {
                (200, json!({"metadata": {"continue": "more"}, "items": [node("n1")]}).to_string())
            }
            "/api/v1/nodes/n1" => (200, node("n1").to_string()),
            "/api/v1/nodes/n2" => (200, node("n2").to_string()),
            "/api/v1/nodes/n1/proxy/metrics/resource" => {
                scrapes.fetch_add(1, Ordering::Relaxed);
                (200, kubelet_metrics(start.elapsed().as_secs()))
            }
            "/api/v1/namespaces/shop/pods" if query.contains("labelSelector=bad") => (
                400,
                json!({"kind": "Status", "status": "Failure", "code": 400, "message": "bad selector"})
                    .to_string(),
            ),
            "/api/v1/namespaces/shop/pods" => {
                let pods = [
                    pod("web", "n1", "Running"),
                    pod("done", "n1", "Succeeded"),
                    pod("stolen", "n2", "Running"),
                ];
                (200, json!({"items": pods}).to_string())
            }
            "/api/v1/namespaces/shop/pods/web" => (200, pod("web", "n1", "Running").to_string()),
            "/api/v1/namespaces/shop/pods/new" => (200, pod("new", "n1", "Running").to_string()),
            _ => (404, "404 page not found".to_owned()),
        };
        let mut response = Response::new(Full::new(Bytes::from(text)));
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        async move { Ok::<_, Infallible>(response) }
    });
    Client::new(service, "default")
}

async fn get_json(server: &MetricsServer, path: &str, accept: &str) -> (u16, Value) {
    get_path(server, &format!("/apis/metrics.k8s.io/v1beta1{path}"), accept).await
}

async fn get_path(server: &MetricsServer, uri: &str, accept: &str) -> (u16, Value) {
    let request = Request::get(uri).header(ACCEPT, accept).body(()).unwrap();
    let response = server.clone().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    (status, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap())
}

/// Starts a metrics server and waits until it has scraped twice.
async fn start_server(scrapes: Arc<AtomicU64>) -> MetricsServer {
    let server = MetricsServer::new(Config { serves_v1: true, ..Config::default() });
    assert_eq!(get_json(&server, "/nodes", "*/*").await.0, 503, "before it runs");
    tokio::spawn(server.clone().run(fake_api_client(scrapes), CancellationToken::new()));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(get_json(&server, "/nodes", "*/*").await.1["items"], json!([]), "one look is not enough");
    tokio::time::sleep(Duration::from_secs(2)).await;
    server
}

#[tokio::test(start_paused = true)]
async fn metrics_v1_is_preferred_and_equals_v1beta1() {
    let server = start_server(Arc::default()).await;
    let path = "/apis/metrics.k8s.io/v1/nodes";
    let (_, mut expected) = get_json(&server, "/nodes", "*/*").await;
    expected["apiVersion"] = "metrics.k8s.io/v1".into();
    assert_eq!(get_path(&server, path, "*/*").await, (200, expected));
    assert_eq!(get_path(&server, "/apis/metrics.k8s.io", "*/*").await.1["preferredVersion"]["version"], "v1");
    assert_eq!(get_path(&MetricsServer::new(Config::default()), path, "*/*").await.0, 404);
}

#[tokio::test(start_paused = true)]
async fn metrics_are_served_after_two_scrapes() {
    let scrapes = Arc::<AtomicU64>::default();
    let server = start_server(scrapes.clone()).await;
    let (_, nodes) = get_json(&server, "/nodes", "application/vnd.kubernetes.protobuf, */*").await;
    let node = json!({"metadata": {"name": "n1", "creationTimestamp": "2026-01-01T00:00:02Z"},
        "timestamp": "2026-01-01T00:00:02Z", "window": "2s", "usage": {"cpu": "500m", "memory": "1Mi"}});
    assert_eq!(
        nodes,
        json!({"kind": "NodeMetricsList", "apiVersion": "metrics.k8s.io/v1beta1", "metadata": {}, "items": [node]})
    );
    let (_, pods) = get_json(&server, "/namespaces/shop/pods", "application/json").await;
    let usage = json!({"cpu": "100m", "memory": "2Ki"});
    let web = json!({"metadata": {"name": "web", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:02Z", "labels": {"app": "web"}},
        "timestamp": "2026-01-01T00:00:02Z", "window": "2s",
        "containers": [{"name": "a", "usage": usage}, {"name": "b", "usage": usage}]});
    assert_eq!(pods["items"], json!([web]), "not what has ended, and nothing that another node's agent says");
    assert_eq!(get_json(&server, "/namespaces/shop/pods/web", "*/*").await.1["kind"], "PodMetrics");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(scrapes.load(Ordering::Relaxed), 6, "every 15 s, however often somebody asks");
}

#[tokio::test(start_paused = true)]
async fn metrics_api_errors_match_upstream_messages() {
    let server = start_server(Arc::default()).await;
    for (path, code, message) in [
        ("/nodes/n2", 404, "nodemetrics.metrics.k8s.io \"n2\" not found"),
        ("/namespaces/shop/pods/new", 404, "podmetrics.metrics.k8s.io \"shop/new\" not found"),
        ("/namespaces/shop/pods?labelSelector=bad", 400, "bad selector"),
        (
            "/nodes?watch=true",
            405,
            "watch is not supported on resources of kind \"nodemetrics.metrics.k8s.io\"",
        ),
        ("/services", 404, "the server could not find the requested resource"),
    ] {
        let (status, response) = get_json(&server, path, "*/*").await;
        assert_eq!(
            (status, &response["message"], &response["kind"]),
            (code, &json!(message), &json!("Status")),
            "{path}"
        );
    }
    assert_eq!(get_json(&server, "/nodes", "application/vnd.kubernetes.protobuf").await.0, 406);
}

#[tokio::test(start_paused = true)]
async fn metrics_are_served_as_table() {
    let server = start_server(Arc::default()).await;
    let (_, table) =
        get_json(&server, "/namespaces/shop/pods", "application/json;as=Table;v=v1;g=meta.k8s.io").await;
    let names: Vec<&Value> =
        table["columnDefinitions"].as_array().unwrap().iter().map(|c| &c["name"]).collect();
    assert_eq!(names, ["Name", "cpu", "memory", "Window"]);
    assert_eq!(table["rows"][0]["cells"], json!(["web", "200m", "4Ki", "2s"]));
    assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    let (_, resources) = get_json(&server, "", "application/json").await;
    assert_eq!(resources["resources"][1]["kind"], "PodMetrics");
}
