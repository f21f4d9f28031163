//! What a source tells.

use std::time::Duration;

use futures::StreamExt;
use tokio::time::Instant;

use super::*;
use crate::decode;

/// The first things that are told about pods, and the requests that were made for them.
async fn told(script: Vec<Answer>, number: usize) -> (Vec<String>, Vec<String>) {
    let (source, asked) = source(script);
    let told = source.events(decode::<Pod>).take(number).map(word).collect().await;
    let asked = asked.lock().clone();
    (told, asked)
}

#[tokio::test(start_paused = true)]
async fn a_watch_goes_on_from_the_last_version_until_that_is_too_old() {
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
    let (told, asked) = told(script, 11).await;
    let expected = ["begun", "+ns/a", "+ns/b", "listed 5", "+ns/c", "-ns/b", "passed 9"];
    assert_eq!(told[..7], expected);
    assert_eq!(told[7..], ["begun", "+ns/c", "listed 12", "+ns/c"]);
    let versions: Vec<_> = asked.iter().filter_map(|uri| uri.split("resourceVersion=").nth(1)).collect();
    assert_eq!(versions, ["5", "9", "12"], "{asked:?}");
    assert!(asked[1].contains("continue=more"), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn an_object_that_makes_no_sense_hides_no_other() {
    let script = vec![
        list("5", "", &[odd("x", "3"), pod("a", "4")]),
        watch(&[("MODIFIED", odd("a", "6"))]),
        watch(&[("ADDED", pod("b", "7"))]),
    ];
    let (told, asked) = told(script, 6).await;
    assert_eq!(told, ["begun", "?ns/x", "+ns/a", "listed 5", "?ns/a", "+ns/b"]);
    assert!(asked[2].ends_with("resourceVersion=6"), "it does not come again: {asked:?}");
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_is_not_there_is_said_once_and_asked_for_again() {
    let script = vec![failure(404), failure(404), list("1", "", &[]), failure(404), failure(404)];
    let (told, _) = told(script, 5).await;
    assert_eq!(told, ["begun", "absent", "listed 1", "begun", "absent"]);
}

#[tokio::test(start_paused = true)]
async fn a_kind_of_an_unstable_version_may_be_forbidden() {
    for (path, expected) in [
        ("/apis/g/v1alpha1/things", "absent"),
        ("/apis/g/v1beta1/things", "absent"),
        ("/apis/g/v1/things", "listed 1"),
    ] {
        let (client, _) = serving(vec![failure(403), list("1", "", &[])]);
        let told = Source::new(client, path, 1).events(decode::<Pod>).take(2).map(word);
        assert_eq!(told.collect::<Vec<_>>().await, ["begun", expected], "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_whose_pages_take_too_long_comes_in_one_piece() {
    let script = vec![
        list("5", "more", &[pod("a", "3")]),
        failure(410),
        list("9", "", &[pod("b", "4")]),
        watch(&[("ERROR", json!({"code": 410}))]),
        list("12", "", &[]),
    ];
    let (told, asked) = told(script, 7).await;
    assert_eq!(told, ["begun", "+ns/a", "begun", "+ns/b", "listed 9", "begun", "listed 12"]);
    let in_pages: Vec<_> = [0, 2, 4].map(|list: usize| asked[list].contains("limit=500")).into();
    assert_eq!(in_pages, [true, false, true], "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_not_taken_any_more_begins_the_list_anew() {
    let script = vec![list("5", "more", &[pod("a", "3")]), failure(400), list("9", "", &[pod("b", "4")])];
    let (told, asked) = told(script, 5).await;
    assert_eq!(told, ["begun", "+ns/a", "begun", "+ns/b", "listed 9"]);
    assert!(!asked[2].contains("continue"), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_forgets_quickly_is_not_asked_for_lists_without_pause() {
    let start = Instant::now();
    let forgotten = watch(&[("ADDED", pod("a", "6")), ("ERROR", json!({"code": 410}))]);
    let script = std::iter::repeat_n([list("5", "", &[]), forgotten], 10).flatten().collect();
    assert_eq!(told(script, 30).await.0[27..], ["begun", "listed 5", "+ns/a"]);
    assert!(start.elapsed() >= Duration::from_secs(9), "{:?}", start.elapsed());
}

#[tokio::test]
async fn what_one_client_watches_does_not_end_together() {
    let (pods, _) = source(vec![]);
    let of_a_node = pods.clone().fields("spec.nodeName=n1");
    assert_ne!(pods.random().u64(..), of_a_node.random().u64(..));
}

#[tokio::test(start_paused = true)]
async fn a_page_that_fails_is_asked_for_again() {
    let script = vec![
        failure(403),
        list("5", "more", &[pod("a", "3")]),
        failure(500),
        list("5", "", &[]),
        failure(500),
        failure(400),
        list("7", "", &[]),
    ];
    let (told, asked) = told(script, 5).await;
    assert_eq!(told, ["begun", "+ns/a", "listed 5", "begun", "listed 7"]);
    assert_eq!(asked[2], asked[3]);
}

#[tokio::test(start_paused = true)]
async fn failures_are_retried_ever_more_rarely() {
    let start = Instant::now();
    let mut script = vec![failure(500); 12];
    script.push(list("1", "", &[]));
    told(script, 2).await;
    // 50 ms doubled nine times is 25.6 s, and the rest is 30 s each; at most twice as long with what spreads them.
    let waited = start.elapsed();
    assert!(waited > Duration::from_secs(100) && waited < Duration::from_secs(250), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_died_is_noticed() {
    let (source, asked) = source(vec![list("5", "", &[])]);
    let mut events = source.events(decode::<Pod>);
    events.next().await;
    events.next().await;
    let _ = tokio::time::timeout(Duration::from_secs(700), events.next()).await;
    assert_eq!(asked.lock().len(), 4, "three watches in 700 s: {:?}", asked.lock());
}
