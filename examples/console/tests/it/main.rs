//! Tests the console's API against a cluster with simulated nodes. `.ci/scenarios/console` tests the page in
//! Chromium.

mod access;
mod calls;
mod edit;
mod terminal;
mod why;

use http::Request;
use http_body_util::BodyExt;
use kube_cluster::TestCluster;
use kube_console::{Access, Body, Console};
use serde_json::{Value, json};
use tower::ServiceExt;

async fn cluster(manifests: &str) -> (TestCluster, Console) {
    let cluster = TestCluster::builder().nodes(2).start().await.expect("a cluster");
    cluster.apply(manifests).await.expect("valid manifests");
    let console = Console::new(cluster.client(), Access::token("t")).with_editor().with_terminal();
    (cluster, console)
}

fn request(name: &str, input: &Value) -> Request<String> {
    let request = Request::post(format!("/api/{name}")).header("host", "localhost:1");
    let request = request.header("origin", "http://localhost:1").header("authorization", "Bearer t");
    request.body(input.to_string()).expect("a request")
}

async fn send(console: &Console, request: Request<String>) -> (u16, Body) {
    let Ok(response) = console.clone().oneshot(request).await;
    (response.status().as_u16(), response.into_body())
}

async fn call(console: &Console, name: &str, input: Value) -> Value {
    let Ok(body) = send(console, request(name, &input)).await.1.collect().await;
    serde_json::from_slice(&body.to_bytes()).expect("JSON")
}

/// Returns the next streamed message, skipping heartbeats.
async fn next_message(stream: &mut Body) -> Value {
    for _ in 0..10 {
        let Ok(frame) = stream.frame().await.expect("a message");
        if let Ok(message) = serde_json::from_slice(&frame.into_data().expect("data")) {
            return message;
        }
    }
    panic!("only heartbeats");
}

fn core_target(resource: &str, name: &str) -> Value {
    json!({"version": "v1", "resource": resource, "namespace": "default", "name": name})
}

/// Replaces or removes a header.
fn with_header<B>(mut request: Request<B>, name: &'static str, value: Option<&str>) -> Request<B> {
    request.headers_mut().remove(name);
    if let Some(value) = value {
        request.headers_mut().insert(name, value.parse().expect("a header value"));
    }
    request
}
