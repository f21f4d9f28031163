//! Traces of requests, as a collector receives them.

use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use kube_api::{ApiServer, User};
use kube_shared_telemetry::trace::testing::Collector;
use kube_store::MemoryStore;
use serde_json::json;
use tempfile::TempDir;
use tower::ServiceExt;

use crate::hooks::FakeWebhookServer;
use crate::raw::{AdminFixture, collect};
use crate::webhooks::register_webhooks;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CREATE: &str = "POST /api/v1/namespaces/{:namespace}/configmaps";
const HEADER: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration\n";

async fn start(rate: i32) -> (AdminFixture, Collector, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let collector = Collector::start(&dir.path().join("otlp")).unwrap();
    let file =
        format!("{HEADER}endpoint: unix://{}/otlp\nsamplingRatePerMillion: {rate}", dir.path().display());
    let builder = ApiServer::builder(Arc::new(MemoryStore::new()));
    let server = builder.tracing(ApiServer::parse_tracing_config(&file).unwrap()).build().await.unwrap();
    (AdminFixture { service: server.as_user(User::admin()), server }, collector, dir)
}

/// Creates a ConfigMap of `size` bytes within a sampled trace, and returns the audit ID.
async fn create(admin: &AdminFixture, user: User, size: usize) -> String {
    let body = json!({"metadata": {"name": "traced"}, "data": {"a": "a".repeat(size)}}).to_string();
    let request = Request::post("/api/v1/namespaces/default/configmaps")
        .header("content-type", "application/json")
        .header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01"));
    let request = request.body(Full::new(Bytes::from(body))).unwrap();
    let response = collect(admin.server.as_user(user).oneshot(request).await.unwrap()).await;
    admin.server.flush_traces().await;
    response.headers["audit-id"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn trace_of_a_write_covers_filters_webhook_and_store() {
    // A large request is handled on another thread.
    for size in [1, 200_000] {
        let (admin, collector, _dir) = start(0).await;
        let webhook = FakeWebhookServer::start(|_, _| Some(json!({"allowed": true}))).await;
        register_webhooks(&admin, "Validating", vec![webhook.webhook("check", json!({}))]).await;
        let audit_id = create(&admin, User::admin(), size).await;
        let span = |name| collector.span(name).unwrap_or_else(|| panic!("{name}: {:#?}", collector.spans()));
        for (parent, child) in [
            (CREATE, "authorization"),
            (CREATE, "Create"),
            ("Create", "Call validating webhook"),
            ("Call validating webhook", "HTTP POST"),
            ("Create", "Create etcd3"),
        ] {
            assert_eq!(span(child).parent_id, span(parent).span_id, "{child}");
        }
        assert!(collector.spans().iter().all(|span| span.trace_id == TRACE));
        let attributes = ["service.name", "audit-id", "http.response.status_code"];
        assert_eq!(
            attributes.map(|key| span(CREATE).attributes[key].clone()),
            ["apiserver", audit_id.as_str(), "201"]
        );
        assert_eq!(span("Call validating webhook").attributes["webhook"], "check.example.com");
        assert_eq!(
            webhook.headers.lock().unwrap().last().unwrap()["traceparent"],
            span("HTTP POST").traceparent()
        );
    }
}

#[tokio::test]
async fn only_privileged_callers_continue_their_trace() {
    for (group, rate, expected) in [
        ("system:monitoring", 0, Some((true, false))),
        ("team", 0, None),
        ("team", 1_000_000, Some((false, true))),
    ] {
        let (admin, collector, _dir) = start(rate).await;
        create(&admin, User::new("user", [group]), 1).await;
        let continued_and_linked =
            collector.span(CREATE).map(|span| (span.trace_id == TRACE, span.links == [TRACE]));
        assert_eq!(continued_and_linked, expected, "{group} {rate}");
    }
}

#[test]
fn invalid_tracing_configuration_names_the_field() {
    for field in ["samplingRatePerMillion: 1000001", "endpoint: https://collector", "unknown: 1"] {
        let error = ApiServer::parse_tracing_config(&format!("{HEADER}{field}")).unwrap_err().to_string();
        assert!(error.contains(field.split(':').next().unwrap()), "{error}");
    }
}
