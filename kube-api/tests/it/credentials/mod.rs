//! Authentication with each type of credential.

use http::Request;
use http_body_util::Full;
use kube_api::ApiServer;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::raw::{TestResponse, collect};

mod accounts;
mod bootstrap_and_static;
mod external_signer;
mod logs;
mod loopback;
mod providers;
mod webhooks;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Sends a request as an external client, with a bearer token unless `token` is empty.
async fn send(server: &ApiServer, token: &str, method: &str, target: &str, body: Value) -> TestResponse {
    let mut request =
        Request::builder().method(method).uri(target).header("content-type", "application/json");
    if !token.is_empty() {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = request.body(Full::<bytes::Bytes>::from(body)).unwrap();
    collect(server.clone().oneshot(request).await.unwrap()).await
}

/// Sends a `SelfSubjectReview` with a bearer token.
async fn whoami(server: &ApiServer, token: &str) -> TestResponse {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    send(server, token, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", review).await
}

/// Extracts the username and groups from a `SelfSubjectReview` response.
#[track_caller]
fn name_and_groups(response: &TestResponse) -> (String, Vec<String>) {
    let user = response.ok()["status"]["userInfo"].take();
    (user["username"].as_str().unwrap().to_owned(), serde_json::from_value(user["groups"].clone()).unwrap())
}

/// Sends a `TokenReview` as an administrator and returns its status.
async fn token_review_status(server: &ApiServer, token: &str, audiences: &[&str]) -> Value {
    let spec = json!({"token": token, "audiences": audiences});
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec});
    let request = Request::post("/apis/authentication.k8s.io/v1/tokenreviews")
        .header("content-type", "application/json")
        .body(Full::<bytes::Bytes>::from(review.to_string()))
        .unwrap();
    let service = server.as_user(kube_api::User::admin());
    collect(service.oneshot(request).await.unwrap()).await.ok()["status"].take()
}
