use super::memory::{Entry, Memory};
use super::{EventLog, Happening, Recorder, Severity};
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

fn about(name: &str) -> ObjectReference {
    let text = |text: &str| Some(text.to_owned());
    ObjectReference {
        kind: text("Pod"),
        namespace: text("ns"),
        name: text(name),
        ..ObjectReference::default()
    }
}

fn happening(message: impl Into<String>) -> Happening {
    Happening::new("kubelet", about("web"), Severity::Warning, "BackOff", message)
}

fn at(second: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(second)
}

#[test]
fn the_same_event_is_counted_up() {
    let mut memory = Memory::default();
    let first = memory.count(&happening("no"), at(1)).unwrap();
    assert!(first.name.starts_with("web.3b9") && first.count == 1, "{first:?}");
    let second = memory.count(&happening("no"), at(9)).unwrap();
    assert_eq!(second, Entry { count: 2, last: at(9), ..first.clone() });
    let other = memory.count(&happening("not yet"), at(1)).unwrap();
    assert!(other.name > first.name && other.count == 1, "a name of its own: {other:?}");
}

#[test]
fn two_who_tell_of_one_object_at_once_name_their_events_differently() {
    let name = |component| {
        let happening = Happening::new(component, about("web"), Severity::Warning, "Failed", "no");
        Memory::default().count(&happening, at(1)).unwrap().name
    };
    assert_ne!(name("endpoint-controller"), name("endpoint-slice-controller"));
}

#[test]
fn one_event_stands_for_many_messages() {
    let mut memory = Memory::default();
    let mut tell = |message: i64, second| memory.count(&happening(message.to_string()), at(second)).unwrap();
    assert!((1..10).all(|n| !tell(n, n).combined));
    let combined = tell(10, 10);
    assert_eq!((combined.combined, combined.count), (true, 1));
    assert_eq!((tell(11, 11).name, tell(12, 12).count), (combined.name, 3));
    assert!(!tell(12, 13).combined, "one of those that are known");
    assert!(!tell(13, 700).combined, "that was long ago");
}

#[test]
fn a_component_says_only_so_much_about_an_object() {
    let mut memory = Memory::default();
    let written = |memory: &mut Memory, times, second| {
        (0..times).filter(|_| memory.count(&happening("no"), at(second)).is_some()).count()
    };
    assert_eq!(written(&mut memory, 40, 0), 25);
    assert_eq!(written(&mut memory, 9, 299), 0);
    assert_eq!(written(&mut memory, 9, 301), 1);
    let other = Happening { about: about("db"), ..happening("no") };
    assert!(memory.count(&other, at(301)).is_some());
    assert_eq!(memory.count(&happening("no"), at(900)).unwrap().count, 40 + 9 + 9 + 1, "all have counted");
}

#[test]
fn a_series_ends_when_nothing_comes_for_six_minutes() {
    let mut memory = Memory::default();
    let mut tell = |minute: i64| memory.count_in_series(&happening("no"), at(minute * 60)).count;
    assert_eq!([1, 5, 10, 16, 17].map(&mut tell), [1, 2, 3, 1, 2]);
}

/// A server that has no event which could be changed.
fn forgetful() -> (Client, Arc<Mutex<Vec<String>>>) {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&asked);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let log = Arc::clone(&log);
        async move {
            let (parts, body) = request.into_parts();
            let body: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
            let said = [&body["message"], &body["note"], &body["count"], &body["series"]["count"]];
            let said: String = said.iter().filter(|v| !v.is_null()).map(|v| format!(" {v}")).collect();
            log.lock().push(format!("{} {}{said}", parts.method, parts.uri.path()));
            let code = if parts.method == http::Method::PATCH { 404 } else { 201 };
            let status = r#"{"kind": "Status", "status": "Failure", "code": 404, "message": "", "reason": "NotFound"}"#;
            Ok::<_, Infallible>(http::Response::builder().status(code).body(Full::from(status)).unwrap())
        }
    });
    (Client::new(service, "default"), asked)
}

#[tokio::test(start_paused = true)]
async fn what_has_expired_is_written_anew() {
    let (client, asked) = forgetful();
    let clock = Clock::starting_at(at(1));
    let log = EventLog::counted(client.clone(), clock);
    log.write(&happening("no")).await.unwrap();
    log.write(&happening("no")).await.unwrap();
    let series = EventLog::in_series(client, clock);
    series.write(&happening("x".repeat(2000))).await.unwrap();
    let (asked, name) = (asked.lock(), Memory::default().count(&happening("no"), at(1)).unwrap().name);
    assert_eq!(
        asked[..3],
        [
            "POST /api/v1/namespaces/ns/events \"no\" 1",
            &format!("PATCH /api/v1/namespaces/ns/events/{name} 2"),
            "POST /api/v1/namespaces/ns/events \"no\" 2",
        ]
    );
    assert_eq!(
        asked[3],
        format!("POST /apis/events.k8s.io/v1/namespaces/ns/events \"{} ...\"", "x".repeat(1020))
    );
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_does_not_hold_up_the_end() {
    let silent = tower::service_fn(|_: http::Request<Body>| {
        std::future::pending::<Result<http::Response<Body>, Infallible>>()
    });
    let (recorder, writer) = Recorder::new(Client::new(silent, "default"), Clock::starting_at(at(1)));
    (0..9).for_each(|_| recorder.record(happening("no")));
    let (shutdown, begun) = (CancellationToken::new(), Instant::now());
    shutdown.cancel();
    writer.run(shutdown).await;
    assert_eq!(begun.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_had_to_wait_tells_when_it_happened() {
    let ((client, asked), clock) = (forgetful(), Clock::starting_at(at(1)));
    let (recorder, writer) = Recorder::new(client, clock);
    (0..2).for_each(|_| recorder.record(happening("no")));
    drop(recorder);
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    writer.run(CancellationToken::new()).await;
    // A name is made of the time.
    let name = Memory::default().count(&happening("no"), at(1)).unwrap().name;
    assert_eq!(asked.lock()[1], format!("PATCH /api/v1/namespaces/ns/events/{name} 2"));
}
