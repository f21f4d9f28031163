//! Tests for the event stream of the list-and-watch loop.

use std::time::Duration;

use futures::StreamExt;
use tokio::time::Instant;

use super::*;
use crate::decode;

/// Returns the first `number` pod events for a scripted API server, and the request URIs.
async fn collect_events(script: Vec<ScriptedResponse>, number: usize) -> (Vec<String>, Vec<String>) {
    let (source, requests) = source(script);
    let events = source.events(decode::<Pod>).take(number).map(describe_event).collect().await;
    let requests = requests.lock().clone();
    (events, requests)
}

#[tokio::test(start_paused = true)]
async fn watch_resumes_from_last_version_and_relists_on_410() {
    let script = vec![
        list("5", "more", &[pod("a", "3")]),
        list("5", "", &[pod("b", "4")]),
        watch(&[
            ("ADDED", pod("c", "6")),
            ("DELETED", pod("b", "7")),
            ("BOOKMARK", json!({"metadata": {"resourceVersion": "9"}})),
        ]),
        watch(&[("ERROR", json!({"code": 410, "message": "too old"}))]),
        list("12", "", &[pod("c", "6")]),
        watch(&[("MODIFIED", pod("c", "13"))]),
    ];
    let (events, requests) = collect_events(script, 11).await;
    let expected = ["begun", "+ns/a", "+ns/b", "listed 5", "+ns/c", "-ns/b", "bookmark 9"];
    assert_eq!(events[..7], expected);
    assert_eq!(events[7..], ["begun", "+ns/c", "listed 12", "+ns/c"]);
    let versions: Vec<_> = requests.iter().filter_map(|uri| uri.split("resourceVersion=").nth(1)).collect();
    assert_eq!(versions, ["5", "9", "12"], "{requests:?}");
    assert!(requests[1].contains("continue=more"), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn undecodable_object_does_not_hide_other_objects() {
    let script = vec![
        list("5", "", &[malformed_pod("x", "3"), pod("a", "4")]),
        watch(&[("MODIFIED", malformed_pod("a", "6"))]),
        watch(&[("ADDED", pod("b", "7"))]),
    ];
    let (events, requests) = collect_events(script, 6).await;
    assert_eq!(events, ["begun", "?ns/x", "+ns/a", "listed 5", "?ns/a", "+ns/b"]);
    assert!(requests[2].ends_with("resourceVersion=6"), "it does not come again: {requests:?}");
}

#[tokio::test(start_paused = true)]
async fn unserved_kind_is_reported_once_and_retried() {
    let script = vec![failure(404), failure(404), list("1", "", &[]), failure(404), failure(404)];
    let (events, _) = collect_events(script, 5).await;
    assert_eq!(events, ["begun", "absent", "listed 1", "begun", "absent"]);
}

#[tokio::test(start_paused = true)]
async fn forbidden_alpha_or_beta_kind_counts_as_absent() {
    for (path, expected) in [
        ("/apis/g/v1alpha1/things", "absent"),
        ("/apis/g/v1beta1/things", "absent"),
        ("/apis/g/v1/things", "listed 1"),
    ] {
        let (client, _) = scripted_client(vec![failure(403), list("1", "", &[])]);
        let events = Source::new(client, path, 1).events(decode::<Pod>).take(2).map(describe_event);
        assert_eq!(events.collect::<Vec<_>>().await, ["begun", expected], "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn expired_continue_token_falls_back_to_unpaginated_list() {
    let script = vec![
        list("5", "more", &[pod("a", "3")]),
        failure(410),
        list("9", "", &[pod("b", "4")]),
        watch(&[("ERROR", json!({"code": 410}))]),
        list("12", "", &[]),
    ];
    let (events, requests) = collect_events(script, 7).await;
    assert_eq!(events, ["begun", "+ns/a", "begun", "+ns/b", "listed 9", "begun", "listed 12"]);
    let paginated: Vec<_> = [0, 2, 4].map(|list: usize| requests[list].contains("limit=500")).into();
    assert_eq!(paginated, [true, false, true], "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn rejected_continue_token_restarts_list() {
    let script = vec![list("5", "more", &[pod("a", "3")]), failure(400), list("9", "", &[pod("b", "4")])];
    let (events, requests) = collect_events(script, 5).await;
    assert_eq!(events, ["begun", "+ns/a", "begun", "+ns/b", "listed 9"]);
    assert!(!requests[2].contains("continue"), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn repeated_410_relists_with_minimum_backoff() {
    let start = Instant::now();
    let expired = watch(&[("ADDED", pod("a", "6")), ("ERROR", json!({"code": 410}))]);
    let script = std::iter::repeat_n([list("5", "", &[]), expired], 10).flatten().collect();
    assert_eq!(collect_events(script, 30).await.0[27..], ["begun", "listed 5", "+ns/a"]);
    assert!(start.elapsed() >= Duration::from_secs(9), "{:?}", start.elapsed());
}

#[tokio::test]
async fn watch_jitter_differs_between_sources_of_one_client() {
    let (pods, _) = source(vec![]);
    let node_pods = pods.clone().fields("spec.nodeName=n1");
    assert_ne!(pods.random().u64(..), node_pods.random().u64(..));
}

#[tokio::test(start_paused = true)]
async fn failed_list_page_is_retried() {
    let script = vec![
        failure(403),
        list("5", "more", &[pod("a", "3")]),
        failure(500),
        list("5", "", &[]),
        failure(500),
        failure(400),
        list("7", "", &[]),
    ];
    let (events, requests) = collect_events(script, 5).await;
    assert_eq!(events, ["begun", "+ns/a", "listed 5", "begun", "listed 7"]);
    assert_eq!(requests[2], requests[3]);
}

#[tokio::test(start_paused = true)]
async fn list_failures_back_off_exponentially() {
    let start = Instant::now();
    let mut script = vec![failure(500); 12];
    script.push(list("1", "", &[]));
    collect_events(script, 2).await;
    // 50 ms doubled nine times is 25.6 s, and later delays are 30 s each. Jitter at most doubles the total.
    let waited = start.elapsed();
    assert!(waited > Duration::from_secs(100) && waited < Duration::from_secs(250), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn dead_watch_connection_times_out_and_reconnects() {
    let (source, requests) = source(vec![list("5", "", &[])]);
    let mut events = source.events(decode::<Pod>);
    events.next().await;
    events.next().await;
    let _ = tokio::time::timeout(Duration::from_secs(700), events.next()).await;
    assert_eq!(requests.lock().len(), 4, "three watches in 700 s: {:?}", requests.lock());
}
