use super::correlator::{CorrelatedEvent, EventCorrelator};
use super::{EventLog, EventRecord, Recorder, Severity};
use crate::Clock;
use http_body_util::{BodyExt, Full};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::Value;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

fn pod_reference(name: &str) -> ObjectReference {
    let text = |text: &str| Some(text.to_owned());
    ObjectReference {
        kind: text("Pod"),
        namespace: text("ns"),
        name: text(name),
        ..ObjectReference::default()
    }
}

fn warning(message: impl Into<String>) -> EventRecord {
    EventRecord::new("kubelet", pod_reference("web"), Severity::Warning, "BackOff", message)
}

fn at(second: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(second)
}

#[test]
fn repeated_event_increments_count() {
    let mut correlator = EventCorrelator::default();
    let first = correlator.count(&warning("no"), at(1)).unwrap();
    assert!(first.name.starts_with("web.3b9") && first.count == 1, "{first:?}");
    let second = correlator.count(&warning("no"), at(9)).unwrap();
    assert_eq!(second, CorrelatedEvent { count: 2, last: at(9), ..first.clone() });
    let other = correlator.count(&warning("not yet"), at(1)).unwrap();
    assert!(other.name > first.name && other.count == 1, "a name of its own: {other:?}");
}

#[test]
fn simultaneous_events_from_different_components_get_distinct_names() {
    let name = |component| {
        let event = EventRecord::new(component, pod_reference("web"), Severity::Warning, "Failed", "no");
        EventCorrelator::default().count(&event, at(1)).unwrap().name
    };
    assert_ne!(name("endpoint-controller"), name("endpoint-slice-controller"));
}

#[test]
fn similar_events_are_aggregated() {
    let mut correlator = EventCorrelator::default();
    let mut record =
        |message: i64, second| correlator.count(&warning(message.to_string()), at(second)).unwrap();
    assert!((1..10).all(|n| !record(n, n).combined));
    let combined = record(10, 10);
    assert_eq!((combined.combined, combined.count), (true, 1));
    assert_eq!((record(11, 11).name, record(12, 12).count), (combined.name, 3));
    assert!(!record(12, 13).combined, "one of those that are known");
    assert!(!record(13, 700).combined, "that was long ago");
}

#[test]
fn events_are_rate_limited_per_component_and_object() {
    let mut correlator = EventCorrelator::default();
    let written = |correlator: &mut EventCorrelator, times, second| {
        (0..times).filter(|_| correlator.count(&warning("no"), at(second)).is_some()).count()
    };
    assert_eq!(written(&mut correlator, 40, 0), 25);
    assert_eq!(written(&mut correlator, 9, 299), 0);
    assert_eq!(written(&mut correlator, 9, 301), 1);
    let other = EventRecord { about: pod_reference("db"), ..warning("no") };
    assert!(correlator.count(&other, at(301)).is_some());
    assert_eq!(correlator.count(&warning("no"), at(900)).unwrap().count, 40 + 9 + 9 + 1, "all have counted");
}

#[test]
fn event_series_ends_after_six_idle_minutes() {
    let mut correlator = EventCorrelator::default();
    let mut record = |minute: i64| correlator.count_in_series(&warning("no"), at(minute * 60)).count;
    assert_eq!([1, 5, 10, 16, 17].map(&mut record), [1, 2, 3, 1, 2]);
}

/// Returns a client whose API server answers every PATCH with 404, and its request log.
fn client_without_stored_events() -> (Client, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let log = Arc::clone(&log);
        async move {
            let (parts, body) = request.into_parts();
            let body: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
            let summary = [&body["message"], &body["note"], &body["count"], &body["series"]["count"]];
            let summary: String = summary.iter().filter(|v| !v.is_null()).map(|v| format!(" {v}")).collect();
            log.lock().push(format!("{} {}{summary}", parts.method, parts.uri.path()));
            let code = if parts.method == http::Method::PATCH { 404 } else { 201 };
            let status = r#"{"kind": "Status", "status": "Failure", "code": 404, "message": "", "reason": "NotFound"}"#;
            Ok::<_, Infallible>(http::Response::builder().status(code).body(Full::from(status)).unwrap())
        }
    });
    (Client::new(service, "default"), requests)
}

#[tokio::test(start_paused = true)]
async fn expired_event_is_recreated() {
    let (client, requests) = client_without_stored_events();
    let clock = Clock::starting_at(at(1));
    let shutdown = CancellationToken::new();
    let log = EventLog::counted(client.clone(), clock);
    log.write(&warning("no"), &shutdown).await;
    log.write(&warning("no"), &shutdown).await;
    let series = EventLog::in_series(client, clock);
    series.write(&warning("x".repeat(2000)), &shutdown).await;
    let requests = requests.lock();
    let name = EventCorrelator::default().count(&warning("no"), at(1)).unwrap().name;
    assert_eq!(
        requests[..3],
        [
            "POST /api/v1/namespaces/ns/events \"no\" 1",
            &format!("PATCH /api/v1/namespaces/ns/events/{name} 2"),
            "POST /api/v1/namespaces/ns/events \"no\" 2",
        ]
    );
    assert_eq!(
        requests[3],
        format!("POST /apis/events.k8s.io/v1/namespaces/ns/events \"{} ...\"", "x".repeat(1020))
    );
}

#[tokio::test(start_paused = true)]
async fn event_flush_times_out_on_unresponsive_server() {
    let unresponsive = tower::service_fn(|_: http::Request<Body>| {
        std::future::pending::<Result<http::Response<Body>, Infallible>>()
    });
    let (recorder, writer) = Recorder::new(Client::new(unresponsive, "default"), Clock::starting_at(at(1)));
    (0..9).for_each(|_| recorder.record(warning("no")));
    let shutdown = CancellationToken::new();
    let started = Instant::now();
    shutdown.cancel();
    writer.run(shutdown).await;
    assert_eq!(started.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn queued_event_keeps_its_original_timestamp() {
    let (client, requests) = client_without_stored_events();
    let clock = Clock::starting_at(at(1));
    let (recorder, writer) = Recorder::new(client, clock);
    (0..2).for_each(|_| recorder.record(warning("no")));
    drop(recorder);
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    writer.run(CancellationToken::new()).await;
    // The event's name is derived from its timestamp.
    let name = EventCorrelator::default().count(&warning("no"), at(1)).unwrap().name;
    assert_eq!(requests.lock()[1], format!("PATCH /api/v1/namespaces/ns/events/{name} 2"));
}

/// Records all events at once, and returns the request bodies. The API server takes a second for each request,
/// and answers the first `throttled` with 429.
async fn write_burst(events: impl IntoIterator<Item = EventRecord>, throttled: usize) -> Vec<Value> {
    let bodies = Arc::new(Mutex::new(Vec::<Value>::new()));
    let log = Arc::clone(&bodies);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let log = Arc::clone(&log);
        async move {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            let code = if log.lock().len() < throttled { 429 } else { 200 };
            log.lock().push(serde_json::from_slice(&body).unwrap());

            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            Ok::<_, Infallible>(http::Response::builder().status(code).body(Body::empty()).unwrap())
        }
    });

    let (recorder, writer) = Recorder::new(Client::new(service, "default"), Clock::starting_at(at(1)));
    events.into_iter().for_each(|event| recorder.record(event));
    drop(recorder);
    tokio::spawn(writer.run(CancellationToken::new())).await.unwrap();
    bodies.lock().clone()
}

fn warnings_about_pods(count: usize) -> impl Iterator<Item = EventRecord> {
    (0..count).map(|number| EventRecord { about: pod_reference(&number.to_string()), ..warning("no") })
}

#[tokio::test(start_paused = true)]
async fn event_backlog_is_written_completely_and_concurrently() {
    let started = Instant::now();
    assert_eq!(write_burst(warnings_about_pods(1200), 0).await.len(), 1200);
    assert!(started.elapsed().as_secs() < 100);
}

#[tokio::test(start_paused = true)]
async fn event_backlog_keeps_order_of_one_object_and_merges_repeats() {
    let bodies = write_burst((1..=100).map(|number| warning(number.to_string())), 0).await;
    let messages = Vec::from_iter(bodies.iter().map(|body| body["message"].as_str().unwrap()));

    assert_eq!(messages[..9], ["1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    assert_eq!(messages[9..], ["(combined from similar events): 10", "(combined from similar events): 25"]);
    assert_eq!(bodies[10]["count"], 16);
}

#[tokio::test(start_paused = true)]
async fn long_event_queue_truncates_messages() {
    let long = warning("x".repeat(2000));
    let bodies = write_burst(warnings_about_pods(1000).chain([long]), 0).await;
    assert_eq!(bodies.iter().map(|body| body["message"].as_str().unwrap().len()).max(), Some(1024));
}

#[tokio::test(start_paused = true)]
async fn throttled_event_is_retried() {
    assert_eq!(write_burst([warning("no")], 2).await.len(), 3);
}

#[test]
fn event_queue_capacity_follows_memory() {
    assert_eq!([1 << 20, 512 << 20, 64 << 30].map(super::recorder::queue_capacity), [512, 4096, 50_000]);
}
