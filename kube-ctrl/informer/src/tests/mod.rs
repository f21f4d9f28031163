//! Tests the reflector and the informer against a scripted API server.

mod cache;
mod changes;
mod large_lists;
mod watched_map;

use std::convert::Infallible;
use std::sync::Arc;

use http_body_util::Full;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{Event, Key, Source};

type ScriptedResponse = (u16, String);

/// Returns a client whose API server sends the scripted responses in order and then hangs, and its request log.
fn scripted_client(script: Vec<ScriptedResponse>) -> (Client, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);
    let script = Arc::new(Mutex::new(script.into_iter()));
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let next = script.lock().next();
        log.lock().push(request.uri().to_string());
        async move {
            let Some((code, text)) = next else { return std::future::pending().await };
            let response = http::Response::builder().status(code).body(Full::new(bytes::Bytes::from(text)));
            Ok::<_, Infallible>(response.unwrap())
        }
    });
    (Client::new(service, "default"), requests)
}

fn source(script: Vec<ScriptedResponse>) -> (Source, Arc<Mutex<Vec<String>>>) {
    let (client, requests) = scripted_client(script);
    (Source::all::<Pod>(client, 1), requests)
}

fn pod(name: &str, version: &str) -> Value {
    json!({"metadata": {"namespace": "ns", "name": name, "uid": name, "resourceVersion": version}})
}

/// Builds a pod that fails to decode.
fn malformed_pod(name: &str, version: &str) -> Value {
    let mut pod = pod(name, version);
    pod["spec"] = json!({"ephemeralContainers": "x"});
    pod
}

fn list(version: &str, token: &str, items: &[Value]) -> ScriptedResponse {
    let metadata = json!({"resourceVersion": version, "continue": token});
    (200, json!({"kind": "PodList", "metadata": metadata, "items": items}).to_string())
}

fn failure(code: u16) -> ScriptedResponse {
    let status =
        json!({"kind": "Status", "status": "Failure", "code": code, "message": "no", "reason": "no"});
    (code, status.to_string())
}

/// Builds a watch response that ends after these events.
fn watch(events: &[(&str, Value)]) -> ScriptedResponse {
    // Put the event's `type` field after `object`, which is valid JSON but an unusual order.
    let lines = events.iter().map(|(kind, object)| format!("{{\"object\":{object},\"type\":{kind:?}}}\n"));
    (200, lines.collect())
}

/// Formats an event as a short string for assertions.
fn describe_event(event: Event<Pod>) -> String {
    match event {
        Event::Begun => "begun".to_owned(),
        Event::Applied(pod) => format!("+{}", Key::of(&pod)),
        Event::Unreadable(pod) => format!("?{}", pod.key()),
        Event::Deleted(metadata) => format!("-{}", Key::from(&*metadata)),
        Event::Listed(version) => format!("listed {version}"),
        Event::Bookmark(version) => format!("bookmark {version}"),
        Event::Absent => "absent".to_owned(),
    }
}
