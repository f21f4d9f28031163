use std::convert::Infallible;
use std::sync::Arc;

use http_body_util::Full;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;
use crate::driver::watches::WATCHED_RESOURCES;

/// Returns a client whose mock server sends the scripted responses in order and then hangs, and the log of
/// request URIs.
fn mock_client(script: Vec<(u16, String)>) -> (Client, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);
    let script = Arc::new(Mutex::new(script.into_iter()));
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let next = script.lock().next();
        log.lock().push(request.uri().to_string());
        async move {
            let Some((code, text)) = next else { return std::future::pending().await };
            let response = http::Response::builder().status(code).body(Full::new(bytes::Bytes::from(text)));
            Ok::<_, Infallible>(response.expect("valid"))
        }
    });
    (Client::new(service, "default"), requests)
}

fn pod(name: &str, version: &str) -> Value {
    json!({"metadata": {"namespace": "ns", "name": name, "resourceVersion": version}})
}

fn list(version: &str, token: &str, items: &[Value]) -> (u16, String) {
    (200, json!({"metadata": {"resourceVersion": version, "continue": token}, "items": items}).to_string())
}

fn failure(code: u16) -> (u16, String) {
    (
        code,
        json!({"kind": "Status", "status": "Failure", "code": code, "message": "no", "reason": "no"})
            .to_string(),
    )
}

/// A watch response that ends after these events.
fn events(events: &[(&str, Value)]) -> (u16, String) {
    // The watch event's `type` field comes after `object`, which is valid but unusual.
    let lines = events.iter().map(|(kind, object)| format!("{{\"object\":{object},\"type\":{kind:?}}}\n"));
    (200, lines.collect())
}

/// Runs a pod reflector, and returns its first `number` changes and the request URIs.
async fn run_reflector(script: Vec<(u16, String)>, number: usize) -> (Vec<String>, Vec<String>) {
    let (client, requests) = mock_client(script);
    let (sender, mut changes) = mpsc::channel(1);
    let resource = WATCHED_RESOURCES.iter().find(|resource| resource.path == "/api/v1/pods").expect("a row");
    let running = tokio::spawn(Reflector::new(client, resource, sender, 1).run());
    let mut reported = Vec::new();
    while reported.len() < number {
        reported.push(match changes.recv().await.expect("running") {
            WatchedChange::Pod(pod) => format!("+{}", pod.key),
            WatchedChange::PodDeleted(key) => format!("-{key}"),
            WatchedChange::Synced(_) => "synced".to_owned(),
            other => format!("{other:?}"),
        });
    }
    drop(changes);
    running.abort();
    let requests = requests.lock().clone();
    (reported, requests)
}

#[tokio::test(start_paused = true)]
async fn reflector_relist_emits_deletions_for_missing_objects() {
    let script = vec![
        list("5", "more", &[pod("a", "3")]),
        list("5", "", &[pod("b", "4")]),
        events(&[
            ("ADDED", pod("c", "6")),
            ("DELETED", pod("b", "7")),
            ("BOOKMARK", json!({"metadata": {"resourceVersion": "9"}})),
        ]),
        events(&[("ERROR", json!({"code": 410, "message": "too old"}))]),
        list("12", "", &[pod("c", "6")]),
        events(&[("MODIFIED", pod("c", "13"))]),
    ];
    let (reported, requests) = run_reflector(script, 8).await;
    assert_eq!(reported, ["+ns/a", "+ns/b", "synced", "+ns/c", "-ns/b", "+ns/c", "-ns/a", "synced"]);
    let versions: Vec<_> = requests.iter().filter_map(|uri| uri.split("resourceVersion=").nth(1)).collect();
    assert_eq!(versions[..2], ["5", "9"], "a watch goes on from the last version: {requests:?}");
    assert!(requests[1].contains("continue=more"), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn reflector_deduplicates_spec_of_identical_pods() {
    let script = vec![
        list("5", "more", &[pod("a", "3")]),
        list("5", "", &[pod("b", "4")]),
        events(&[("ADDED", pod("c", "6"))]),
    ];
    let (client, _) = mock_client(script);
    let (sender, mut changes) = mpsc::channel(1);
    let resource = WATCHED_RESOURCES.iter().find(|resource| resource.path == "/api/v1/pods").expect("a row");
    let running = tokio::spawn(Reflector::new(client, resource, sender, 1).run());
    let mut pods = Vec::new();
    while pods.len() < 3 {
        if let WatchedChange::Pod(pod) = changes.recv().await.expect("running") {
            pods.push(pod);
        }
    }
    running.abort();
    assert!(pods.iter().all(|pod| Arc::ptr_eq(&pod.template, &pods[0].template)));
}

#[tokio::test(start_paused = true)]
async fn reflector_treats_404_as_empty_and_retries_other_errors() {
    let (not_served, _) = run_reflector(vec![failure(404), list("1", "", &[pod("a", "1")])], 3).await;
    assert_eq!(not_served, ["synced", "+ns/a", "synced"]);
    let (forbidden, _) =
        run_reflector(vec![failure(403), failure(500), list("1", "", &[pod("a", "1")])], 2).await;
    assert_eq!(forbidden, ["+ns/a", "synced"]);
}

#[tokio::test(start_paused = true)]
async fn reflector_skips_undecodable_object_without_deleting_it() {
    let malformed = |name: &str| json!({"metadata": {"namespace": "ns", "name": name}, "spec": 7});
    let script = vec![
        list("1", "", &[malformed("odd"), pod("a", "1")]),
        events(&[("MODIFIED", malformed("a")), ("ERROR", json!({"code": 410}))]),
        list("3", "", &[malformed("a"), pod("b", "3")]),
    ];
    let (reported, _) = run_reflector(script, 5).await;
    assert_eq!(reported, ["+ns/a", "synced", "+ns/b", "-ns/odd", "synced"]);
}
