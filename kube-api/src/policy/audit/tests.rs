use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Request};
use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::backend::{AuditBackend, BackendSink, DeliveryError};
use super::*;
use crate::policy::auth;

fn policy(rules: &str) -> Result<Policy, String> {
    let text = format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rules}");
    Policy::from_yaml(&text).map_err(|error| error.to_string())
}

/// Returns the audit level of a request by the user `ann` in the group `people`.
fn level(policy: &Policy, method: &str, target: &str) -> Level {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let info = RequestInfo::parse(&method, path, query).unwrap();
    policy.level(&auth::Request::new(User::new("ann", ["people"]), info))
}

#[test]
fn audit_policy_first_matching_rule_sets_level() {
    use Level::{Metadata, None, Request, RequestResponse};
    let policy = policy(
        r#"
rules:
- {level: None, users: ["system:kube-proxy"]}
- {level: None, userGroups: [robots]}
- {level: None, nonResourceURLs: ["/healthz*", /version]}
- {level: Request, verbs: [delete], resources: [{group: apps}]}
- {level: None, resources: [{group: "", resources: [configmaps], resourceNames: [controller-leader]}]}
- {level: RequestResponse, resources: [{group: "", resources: [pods]}], namespaces: [a]}
- {level: Metadata, resources: [{resources: ["pods/log", "*/scale", "nodes/*"]}, {group: apps, resources: ["*/scale"]}]}
- {level: RequestResponse, resources: [{resources: [secrets, serviceaccounts/token]}]}
- {level: Request, nonResourceURLs: [/metrics]}
"#,
    )
    .unwrap();
    for (method, target, expected) in [
        ("GET", "/healthz/ping", None),
        ("GET", "/version", None),
        ("GET", "/metrics", Request),
        ("DELETE", "/apis/apps/v1/namespaces/a/deployments/b", Request),
        ("GET", "/apis/apps/v1/namespaces/a/deployments/b", None),
        ("GET", "/apis/apps/v1/namespaces/a/deployments/b/scale", Metadata),
        ("PUT", "/api/v1/namespaces/a/configmaps/controller-leader", None),
        ("POST", "/api/v1/namespaces/a/pods", RequestResponse),
        ("POST", "/api/v1/namespaces/b/pods", None),
        ("GET", "/api/v1/namespaces/a/pods/b/log", Metadata),
        ("GET", "/api/v1/nodes/b", Metadata),
        ("PATCH", "/api/v1/nodes/b/status", Metadata),
        // Secrets and tokens are capped at `Metadata`, whatever the rule says.
        ("GET", "/api/v1/namespaces/a/secrets", Metadata),
        ("POST", "/api/v1/namespaces/a/serviceaccounts/b/token", Metadata),
    ] {
        assert_eq!(level(&policy, method, target), expected, "{method} {target}");
    }
}

#[test]
fn audit_policy_validation_reports_field_errors() {
    for (rules, expected_error) in [
        ("rules: []", "loaded illegal policy with 0 rules"),
        ("rules: [{users: [a]}]", "rules[0].level: Required value"),
        (
            "rules: [{level: Some}]",
            r#"rules[0].level: Unsupported value: "Some": supported values: "None", "Metadata", "Request", "RequestResponse""#,
        ),
        ("rules: [{level: None, nonResourceURLs: [a]}]", "must begin with a '/' character"),
        ("rules: [{level: None, nonResourceURLs: ['/a*b']}]", "must be the final character"),
        ("rules: [{level: None, nonResourceURLs: [/a], namespaces: [b]}]", "rules cannot apply to both"),
        ("rules: [{level: None, resources: [{group: a/v1}]}]", "rules[0].resources.group: Invalid value"),
        ("rules: [{level: None, resources: [{resourceNames: [a]}]}]", "requires at least one resource"),
        ("omitStages: [Late]\nrules: [{level: None}]", "allowed stages are RequestReceived,ResponseStarted"),
    ] {
        let error = policy(rules).unwrap_err();
        assert!(error.contains(expected_error), "{rules}: {error}");
    }
    assert!(
        Policy::from_yaml("{kind: Policy, apiVersion: audit.k8s.io/v2, rules: [{level: None}]}").is_err()
    );
    assert!(Policy::from_yaml("kind: [").is_err());
}

fn event() -> Event {
    let (parts, ()) = Request::get("/api/v1/pods?limit=5").body(()).unwrap().into_parts();
    let info = RequestInfo::parse(&Method::GET, "/api/v1/pods", "").unwrap();
    let mut event = trail::event("id", &parts, &info, "2026-01-02T03:04:05.000007Z".parse().unwrap());
    event.user = User::new("ann", ["people"]);
    event
}

#[test]
fn audit_event_serializes_to_single_json_line() {
    let event = Event { response_status: Some(ResponseStatus::new(200, None)), ..event() };
    let text = String::from_utf8(event.to_json().to_vec()).unwrap();
    assert!(
        text.starts_with(
            r#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","level":"Metadata","auditID":"id","#
        )
    );
    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata", "auditID": "id", "stage": "RequestReceived",
        "requestURI": "/api/v1/pods?limit=5", "verb": "list",
        "user": {"username": "ann", "groups": ["people", "system:authenticated"]},
        "objectRef": {"resource": "pods", "apiVersion": "v1"}, "responseStatus": {"metadata": {}, "code": 200},
        "requestReceivedTimestamp": "2026-01-02T03:04:05.000007Z", "stageTimestamp": "2026-01-02T03:04:05.000007Z",
    });
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
}

/// A backend that delivers a batch only when `gate` is notified, or always fails if `is_broken` is set.
#[derive(Debug, Default)]
struct GatedBackend {
    gate: Notify,
    batches: Mutex<Vec<usize>>,
    is_broken: bool,
}

#[async_trait]
impl AuditBackend for GatedBackend {
    fn name(&self) -> &'static str {
        "slow"
    }

    async fn deliver(&self, events: &[Bytes]) -> Result<(), DeliveryError> {
        if self.is_broken {
            return Err(DeliveryError::LogClosed);
        }
        self.gate.notified().await;
        self.batches.lock().push(events.len());
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn audit_queue_drops_and_counts_events_over_size_limit() {
    let size = event().to_json().len();
    let backend = Arc::new(GatedBackend::default());
    let delivery = AuditDeliveryConfig {
        buffer_bytes: 5 * size,
        batch_events: 2,
        throttle: None,
        ..AuditDeliveryConfig::to_webhook()
    };
    let sink = BackendSink::new(backend.clone(), &delivery);
    for _ in 0..7 {
        sink.record(&event()).await.unwrap();
    }
    assert_eq!(sink.lost(), [("buffered", 2)]);
    let all = async {
        for _ in 0..3 {
            backend.gate.notify_one();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::join!(sink.flush(), all);
    assert_eq!(*backend.batches.lock(), [2, 2, 1]);
    sink.record(&event()).await.unwrap();
    assert_eq!(sink.lost(), [("buffered", 2)], "there is room again");
}

#[tokio::test(start_paused = true)]
async fn audit_batches_are_throttled() {
    let broken = Arc::new(GatedBackend { is_broken: true, ..GatedBackend::default() });
    let delivery = AuditDeliveryConfig {
        batch_events: 1,
        throttle: Some(Throttle::new(1.0, 2)),
        ..AuditDeliveryConfig::to_webhook()
    };
    let sink = BackendSink::new(broken, &delivery);
    let started = tokio::time::Instant::now();
    for _ in 0..4 {
        sink.record(&event()).await.unwrap();
    }
    sink.flush().await;
    assert_eq!(sink.lost(), [("slow", 4)]);
    assert_eq!(started.elapsed().as_secs(), 2, "two at once, then one a second");
}

#[tokio::test]
async fn audit_delivery_failure_is_error_only_in_strict_mode() {
    let broken = || Arc::new(GatedBackend { is_broken: true, ..GatedBackend::default() });
    for (mode, expect_error) in [(DeliveryMode::Blocking, false), (DeliveryMode::BlockingStrict, true)] {
        let sink = BackendSink::new(broken(), &AuditDeliveryConfig { mode, ..AuditDeliveryConfig::to_log() });
        assert_eq!(sink.record(&event()).await.is_err(), expect_error, "{mode}");
        assert_eq!(sink.lost(), [("slow", 1)]);
        assert_eq!(mode.to_string().parse().ok(), Some(mode));
    }
}

#[tokio::test]
async fn audit_truncation_strips_bodies_before_dropping_event() {
    let backend = Arc::new(GatedBackend::default());
    let truncation = Some(Truncation::new(1_000, 10_000));
    let sink = BackendSink::new(
        backend.clone(),
        &AuditDeliveryConfig { truncation, ..AuditDeliveryConfig::to_log() },
    );
    let large = Event { level: Level::Request, request_object: Some("x".repeat(2_000).into()), ..event() };
    backend.gate.notify_one();
    sink.record(&large).await.unwrap();
    assert_eq!(backend.batches.lock().len(), 1);
    let too_large = Event { user_agent: "x".repeat(2_000), ..large };
    sink.record(&too_large).await.unwrap();
    assert_eq!((backend.batches.lock().len(), sink.lost()), (1, vec![("truncate", 1)]));
    assert!(
        AuditDeliveryConfig { truncation: Some(Truncation::new(2, 1)), ..AuditDeliveryConfig::to_log() }
            .validate()
            .is_err()
    );
    assert!(AuditDeliveryConfig { batch_events: 0, ..AuditDeliveryConfig::to_webhook() }.validate().is_err());
}

#[derive(Debug)]
struct PanickingBackend;

#[async_trait]
impl AuditBackend for PanickingBackend {
    fn name(&self) -> &'static str {
        "panicking"
    }

    async fn deliver(&self, _: &[Bytes]) -> Result<(), DeliveryError> {
        panic!("a requested panic")
    }
}

#[tokio::test(start_paused = true)]
async fn panic_of_audit_worker_fails_the_server() {
    let delivery = AuditDeliveryConfig { mode: DeliveryMode::Batch, ..AuditDeliveryConfig::to_log() };
    let sink: Arc<dyn AuditSink> = Arc::new(BackendSink::new(Arc::new(PanickingBackend), &delivery));
    let builder = crate::ApiServer::builder(Arc::new(kube_store::MemoryStore::new()));
    let sinks = Arc::new(vec![Arc::clone(&sink)]);
    let server = builder.audit(policy("rules: [{level: None}]").unwrap(), sinks).build().await.unwrap();
    tokio::time::timeout(Duration::from_secs(1), server.failure()).await.unwrap_err();

    sink.record(&event()).await.unwrap();
    let error = tokio::time::timeout(Duration::from_secs(60), server.failure()).await.unwrap();
    assert_eq!(error.to_string(), r#"Internal error occurred: the background task "audit" has panicked"#);
}
