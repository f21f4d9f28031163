//! Who did what, as a server tells it.

use std::convert::Infallible;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::Request;
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use kube_api::audit::{
    AuditError, AuditSink, Delivery, DeliveryMode, Event, Level, LogConfig, MemorySink, Policy, Stage,
    WebhookConfig, log, webhook,
};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;
use tower::ServiceExt;

use crate::hooks::Hooks;
use crate::raw::{Admin, Answer, collect};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn server(policy: Policy, sink: Arc<dyn AuditSink>) -> Admin {
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).audit(policy, sink).build().await.unwrap();
    Admin { service: server.as_user(User::admin()), server }
}

async fn at(level: Level) -> (Admin, Arc<MemorySink>) {
    let sink = Arc::new(MemorySink::default());
    (server(Policy::everything(level), sink.clone()).await, sink)
}

fn map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b"}})
}

/// Asks from outside, with these headers.
async fn outside(admin: &Admin, target: &str, headers: &[(&str, &str)]) -> Answer {
    let mut request = Request::get(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::<Bytes>::default()).unwrap();
    collect(admin.server.clone().oneshot(request).await.unwrap()).await
}

#[tokio::test]
async fn every_request_leaves_what_its_level_says() {
    let (admin, sink) = at(Level::RequestResponse).await;
    let made = admin.post(MAPS, map("a")).await;
    let events = sink.take();
    let [event] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!(
        (event.stage, event.verb.as_str(), event.user.name.as_str()),
        (Stage::ResponseComplete, "create", "kubernetes-admin")
    );
    assert_eq!(made.headers["audit-id"], event.audit_id.as_str());
    let target = event.object_ref.as_ref().unwrap();
    assert_eq!((target.resource.as_str(), target.name.as_str()), ("configmaps", "a"));
    assert_eq!(event.request_object.as_ref().unwrap(), &map("a"));
    assert_eq!(event.response_object.as_ref().unwrap(), &made.ok());
    assert_eq!(event.annotations["authorization.k8s.io/decision"], "allow");
    let missing = admin.get(&format!("{MAPS}/b")).await;
    let event = sink.take().remove(0);
    let status = event.response_status.unwrap();
    assert_eq!((status.code, status.reason.as_str(), status.message), (404, "NotFound", missing.status().2));
    // At a lower level nothing is in it but whom it is about.
    let (admin, sink) = at(Level::Metadata).await;
    admin.post(MAPS, map("a")).await.ok();
    let event = sink.take().remove(0);
    assert_eq!(
        (event.request_object, event.response_object, event.object_ref.unwrap().name),
        (None, None, "a".to_owned())
    );
}

#[tokio::test]
async fn a_watch_has_a_beginning_and_an_end() {
    let (admin, sink) = at(Level::Metadata).await;
    let request =
        Request::get(format!("{MAPS}?watch=1")).header("audit-id", "mine").body(Full::default()).unwrap();
    let watch = admin.send(request).await;
    let begun = sink.take();
    assert_eq!(begun.iter().map(|event| event.stage).collect::<Vec<_>>(), [Stage::ResponseStarted]);
    assert_eq!((begun[0].audit_id.as_str(), begun[0].response_status.as_ref().unwrap().code), ("mine", 200));
    drop(watch);
    assert_eq!(next(&sink).await.stage, Stage::ResponseComplete);
}

/// The next event that comes.
async fn next(sink: &MemorySink) -> Event {
    let deadline = Deadline::start();
    loop {
        if let Some(event) = sink.take().into_iter().next() {
            return event;
        }
        deadline.yield_now().await;
    }
}

#[tokio::test]
async fn who_goes_early_is_seen_all_the_same() {
    let (admin, sink) = at(Level::Metadata).await;
    let never = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Infallible>>());
    let mut answer = Box::pin(admin.service.clone().oneshot(Request::post(MAPS).body(never).unwrap()));
    assert!(futures::poll!(answer.as_mut()).is_pending());
    drop(answer);
    let event = next(&sink).await;
    assert_eq!(
        (event.verb.as_str(), event.response_status.unwrap().message.as_str()),
        ("create", "Connection closed early")
    );
}

#[tokio::test]
async fn security_16_refusals_and_impersonation_are_told() {
    let (admin, sink) = at(Level::Metadata).await;
    let token = [("authorization", "Bearer very-secret"), ("x-forwarded-for", "192.0.2.7")];
    assert_eq!(outside(&admin, MAPS, &token).await.code, 401);
    let event = sink.take().remove(0);
    let status = event.response_status.clone().unwrap();
    assert_eq!((status.code, status.message.as_str()), (401, "Authentication failed, attempted: bearer"));
    assert_eq!(
        (event.stage, event.source_ips[0].to_string()),
        (Stage::ResponseStarted, "192.0.2.7".to_owned())
    );
    assert_eq!(outside(&admin, MAPS, &[]).await.code, 403);
    let event = sink.take().remove(0);
    assert_eq!((event.user.name.as_str(), event.response_status.unwrap().code), ("system:anonymous", 403));
    assert_eq!(event.annotations["authorization.k8s.io/decision"], "forbid");
    let request = Request::get(MAPS).header("impersonate-user", "eve").body(Full::default()).unwrap();
    assert_eq!(admin.send(request).await.status(), 403);
    let event = sink.take().remove(0);
    assert_eq!(
        (event.user.name.as_str(), event.impersonated_user.unwrap().name.as_str()),
        ("kubernetes-admin", "eve")
    );
}

#[tokio::test]
async fn security_15_no_secret_is_in_an_event() {
    let (admin, sink) = at(Level::RequestResponse).await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = json!({"metadata": {"name": "s"}, "stringData": {"password": "hunter2"}});
    let encoded = "aHVudGVyMg==";
    admin.post(secrets, secret).await.ok();
    assert!(admin.get(secrets).await.ok().to_string().contains(encoded));
    admin
        .patch(&format!("{secrets}/s"), "merge-patch", json!({"stringData": {"more": "hunter2"}}))
        .await
        .ok();
    outside(&admin, &format!("{MAPS}?access_token=hunter2"), &[("authorization", "Bearer hunter2")]).await;
    let events = sink.take();
    assert_eq!(events.len(), 4);
    for event in events {
        let line = String::from_utf8(event.to_json().to_vec()).unwrap();
        assert!(!line.contains("hunter2") && !line.contains(encoded), "{line}");
    }
}

/// Loses everything.
#[derive(Debug)]
struct Broken;

#[async_trait]
impl AuditSink for Broken {
    async fn record(&self, _: &Event) -> Result<(), AuditError> {
        Err(AuditError("the disk is full".to_owned()))
    }

    fn lost(&self) -> Vec<(&'static str, u64)> {
        vec![("broken", 7)]
    }
}

#[tokio::test]
async fn security_16_what_cannot_be_told_does_not_happen() {
    let policy = Policy::from_yaml(
        "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, verbs: [create]}]}",
    );
    let admin = server(policy.unwrap(), Arc::new(Broken)).await;
    let (code, _, message) = admin.post(MAPS, map("a")).await.status();
    assert_eq!((code, message.as_str()), (500, "Internal error occurred: failed to store audit event"));
    assert_eq!(admin.get(MAPS).await.ok()["items"], json!([]));
    let metrics = String::from_utf8(admin.get("/metrics").await.bytes.to_vec()).unwrap();
    for line in [
        "apiserver_audit_requests_rejected_total 1",
        "apiserver_audit_event_total 1",
        "apiserver_audit_level_total{level=\"Metadata\"} 1",
        "apiserver_audit_error_total{plugin=\"broken\"} 7",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
}

#[tokio::test]
async fn a_log_is_written_before_the_answer_is_given() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let admin = server(Policy::everything(Level::Metadata), log(LogConfig::new(&path)).unwrap()).await;
    for name in ["a", "b"] {
        admin.post(MAPS, map(name)).await.ok();
    }
    let text = std::fs::read_to_string(&path).unwrap();
    let events: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let names: Vec<&Value> = events.iter().map(|event| &event["objectRef"]["name"]).collect();
    assert_eq!(names, ["a", "b"]);
}

#[tokio::test]
async fn a_webhook_gets_lists() {
    let hooks = Hooks::start(|_, _| Some(json!({}))).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kubeconfig");
    let client = hooks.webhook("audit", json!({}))["clientConfig"].clone();
    let cluster = json!({"server": client["url"], "certificate-authority-data": client["caBundle"]});
    let kubeconfig = json!({"current-context": "a", "contexts": [{"name": "a", "context": {"cluster": "b"}}],
        "clusters": [{"name": "b", "cluster": cluster}]});
    std::fs::write(&path, kubeconfig.to_string()).unwrap();
    let mut config = WebhookConfig::new(&path);
    let sink = webhook(&config).unwrap();
    let admin = server(Policy::everything(Level::Metadata), Arc::clone(&sink)).await;
    admin.post(MAPS, map("a")).await.ok();
    admin.get(MAPS).await.ok();
    sink.flush().await;
    assert_eq!((hooks.count("audit"), sink.lost()), (1, Vec::new()));
    let list = hooks.bodies.lock().unwrap().remove(0);
    assert_eq!((&list["kind"], list["items"].as_array().unwrap().len()), (&json!("EventList"), 2));
    assert_eq!(list["items"][0]["verb"], "create");
    config.delivery = Delivery::to_log();
    config.delivery.mode = DeliveryMode::BlockingStrict;
    let admin = server(Policy::everything(Level::Metadata), webhook(&config).unwrap()).await;
    admin.get(MAPS).await.ok();
    assert_eq!(hooks.count("audit"), 2, "the answer waits for it");
}
