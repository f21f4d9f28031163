//! Impersonation, in-flight limits, and isolation of slow requests.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use kube_api::auth::AuthorizationMode;
use kube_api::serve::ClientCertificate;
use kube_api::{ApiServer, Body, Config, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::raw::{AdminFixture, TestResponse, admin, collect};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SERVICES: &str = "/api/v1/services";

#[tokio::test]
async fn impersonation_drops_callers_own_permissions() {
    let admin = admin().await;
    let send = async |header: &str, method: &str, target: &str, body: &str| {
        let request = Request::builder().method(method).uri(target).header(header, "alice");
        let request = request.header("content-type", "application/json");
        collect(admin.send(request.body(Full::from(body.to_owned())).unwrap()).await).await
    };
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}).to_string();
    for (method, target) in [("POST", MAPS), ("GET", MAPS), ("GET", &format!("{MAPS}?watch=1"))] {
        let (code, _, message) = send("Impersonate-User", method, target, &map).await.status();
        assert!(code == 403 && message.contains("User \"alice\" cannot"), "{method} {target}: {message}");
        for header in ["impersonate-group", "IMPERSONATE-UID", "Impersonate-Extra-Scopes"] {
            let (code, _, message) = send(header, method, target, &map).await.status();
            assert!(code == 500 && message.contains("without impersonating a user"), "{header}: {message}");
        }
    }
    assert_eq!(admin.get(MAPS).await.ok()["items"], json!([]), "and nothing is done as the caller");
}

/// Lists Services as an external client with the kube-proxy certificate.
async fn external_list(admin: &AdminFixture) -> Response<Body> {
    let mut request = Request::get(SERVICES).body(Full::<Bytes>::default()).unwrap();
    let proxy = ClientCertificate { common_name: "system:kube-proxy".to_owned(), organizations: Vec::new() };
    request.extensions_mut().insert(proxy);
    admin.server.clone().oneshot(request).await.unwrap()
}

#[tokio::test]
async fn max_in_flight_counts_request_until_response_is_read() {
    let config = Config { max_requests_inflight: 2, priority_and_fairness: false, ..Config::default() };
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
    let server = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    let first = external_list(&admin).await;
    let second = external_list(&admin).await;
    assert_eq!((first.status(), second.status()), (http::StatusCode::OK, http::StatusCode::OK));
    let refused = collect(external_list(&admin).await).await;
    assert_eq!(refused.headers["retry-after"], "1");
    let (code, reason, message) = refused.status();
    assert_eq!((code, reason.as_str()), (429, "TooManyRequests"));
    assert_eq!(message, "Too many requests, please try again later.");
    admin.get(SERVICES).await.ok();
    first.into_body().collect().await.unwrap();
    assert_eq!(external_list(&admin).await.status(), 200);
}

#[tokio::test]
async fn get_request_with_unsent_body_does_not_block() {
    let admin =
        AdminFixture::with_config(Config { request_timeout: Duration::from_secs(5), ..Config::default() })
            .await;
    let never = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Infallible>>());
    let request = Request::get("/version").header("content-length", "9").body(never).unwrap();
    assert_eq!(admin.server.clone().oneshot(request).await.unwrap().status(), 200);
}

#[tokio::test]
async fn cpu_heavy_request_does_not_block_other_requests() {
    let admin = admin().await;
    admin.client().await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let env = |value: &str| -> Value {
        (0..20_000).map(|at| json!({"name": format!("v{at}"), "value": value})).collect()
    };
    let template =
        |env: Value| json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "env": env}]}}}});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"}, "spec": {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i", "env": env("1")}]}},
    }});
    admin.post(deployments, deployment).await.ok();
    let target = format!("{deployments}/d");
    // Try a large patch, and a small patch of a large object.
    for patch in [template(env("2")), json!({"spec": {"replicas": 2}})] {
        let changed =
            assert_does_not_block(&admin, admin.patch(&target, "strategic-merge-patch", patch)).await;
        let changed = changed.pointer("/spec/template/spec/containers/0/env").unwrap().as_array().unwrap();
        assert_eq!((changed.len(), &changed[19_999]["value"]), (20_000, &json!("2")));
    }
    assert_does_not_block(&admin, admin.get("/openapi/v2")).await;
}

/// Awaits a slow request, and asserts that the single runtime thread serves another request first.
async fn assert_does_not_block(
    admin: &AdminFixture,
    slow_request: impl Future<Output = TestResponse>,
) -> Value {
    let mut slow_request = std::pin::pin!(slow_request);
    tokio::select! {
        biased;
        _ = &mut slow_request => panic!("the thread was kept"),
        other = admin.get("/version") => other.ok(),
    };
    slow_request.await.ok()
}
