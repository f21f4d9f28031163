use http::{Method, StatusCode};
use http_body_util::BodyExt;
use kube_node::runtime::fake::Script;

use super::node::{KubeletFixture, api_server_peer, with_timeout};

const LOG: &str = "2026-01-01T00:00:00Z stdout F one\n2026-01-01T00:00:30Z stdout P tw\n\
    2026-01-01T00:00:30Z stdout F o\n2026-01-01T00:00:50Z stderr F three\n";

fn append_log(node: &KubeletFixture, name: &str, text: &str) {
    use std::io::Write;
    let path = node.logs.path().join(name);
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

#[tokio::test]
async fn container_logs_supports_and_validates_query_options() {
    let node = KubeletFixture::start(Script::default()).await;
    let missing = node.get("/containerLogs/default/web/app").await;
    assert!(missing.1.starts_with("This container is simulated"), "without a log file: {missing:?}");
    append_log(&node, "0.log", LOG);
    let stamped = "2026-01-01T00:00:00Z one\n2026-01-01T00:00:30Z two\n2026-01-01T00:00:50Z three\n";
    let cases = [
        ("", "one\ntwo\nthree\n"),
        ("?follow=false", "one\ntwo\nthree\n"),
        ("?tailLines=0", ""),
        ("?tailLines=1", "three\n"),
        ("?limitBytes=5", "one\nt"),
        ("?timestamps=true", stamped),
        ("?sinceTime=2026-01-01T00:00:30Z", "two\nthree\n"),
        ("?sinceSeconds=15", "three\n"),
        ("?tailLines=3&limitBytes=3&timestamps=0&unknown=x", "two"),
    ];
    for (query, expected) in cases {
        let response = node.get(&format!("/containerLogs/default/web/app{query}")).await;
        assert_eq!(response, (StatusCode::OK, expected.to_owned()), "{query}");
    }
    for (name, value) in [("follow", "x"), ("tailLines", "-1"), ("limitBytes", "0"), ("sinceSeconds", "0")] {
        let response = node.get(&format!("/containerLogs/default/web/app?{name}={value}")).await;
        let expected = format!("invalid value {value:?} for parameter {name}");
        assert_eq!(response, (StatusCode::BAD_REQUEST, expected));
    }
}

#[tokio::test]
async fn container_logs_previous_returns_terminated_instance() {
    let node = KubeletFixture::start(Script::default()).await;
    append_log(&node, "0.log", LOG);
    let previous = "/containerLogs/default/web/app?previous=true&tailLines=1";
    let none = "previous terminated container \"app\" in pod \"web\" not found".to_owned();
    assert_eq!(node.get(previous).await, (StatusCode::BAD_REQUEST, none));
    node.runtime.exit(&node.app, 1);
    assert_eq!(
        node.get(previous).await,
        (StatusCode::OK, "three\n".into()),
        "while it waits for its restart"
    );
    node.start_container(1).await;
    append_log(&node, "1.log", "2026-01-01T00:00:55Z stdout F again\n");
    assert_eq!(node.get(previous).await, (StatusCode::OK, "three\n".into()));
    assert_eq!(node.get("/containerLogs/default/web/app").await, (StatusCode::OK, "again\n".into()));
}

#[tokio::test]
async fn container_logs_follow_ends_when_container_exits() {
    let node = KubeletFixture::start(Script::default()).await;
    append_log(&node, "0.log", LOG);
    let response =
        node.send_request(Method::GET, "/containerLogs/default/web/app?follow=true", api_server_peer()).await;
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()["content-type"], "text/plain; charset=utf-8");
    let mut body = response.into_body();
    let mut seen = String::new();
    append_log(&node, "0.log", "2026-01-01T00:00:59Z stdout F last\n");
    while !seen.ends_with("last\n") {
        let frame = with_timeout(body.frame()).await.unwrap().unwrap();
        seen.push_str(std::str::from_utf8(frame.data_ref().unwrap()).unwrap());
    }
    assert_eq!(seen, "one\ntwo\nthree\nlast\n");
    node.runtime.exit(&node.app, 0);
    assert!(with_timeout(body.frame()).await.is_none(), "it ends with the container");
}
