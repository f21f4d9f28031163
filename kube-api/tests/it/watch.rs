//! Watch semantics.

use futures::StreamExt;
use http_body_util::{BodyExt, BodyStream, Full};
use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Reads the events of a JSON watch stream.
pub(crate) struct WatchReader {
    body: BodyStream<kube_api::Body>,
    rest: Vec<u8>,
}

impl WatchReader {
    pub(crate) async fn start(admin: &AdminFixture, parameters: &str) -> Self {
        Self::start_at(admin, MAPS, parameters).await
    }

    pub(crate) async fn start_at(admin: &AdminFixture, path: &str, parameters: &str) -> Self {
        let request = http::Request::builder().uri(format!("{path}?watch=true&{parameters}"));
        let response = admin.send(request.body(Full::default()).unwrap()).await;
        assert_eq!(response.status(), 200);
        Self { body: BodyStream::new(response.into_body()), rest: Vec::new() }
    }

    pub(crate) async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.rest.iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            self.rest.extend(self.body.next().await?.unwrap().into_data().unwrap());
        }
    }

    /// Returns the next event's type and object name.
    pub(crate) async fn event(&mut self) -> (String, String) {
        let event = self.next().await.expect("the watch goes on");
        let text = |v: &Value| v.as_str().unwrap_or_default().to_owned();
        (text(&event["type"]), text(&event["object"]["metadata"]["name"]))
    }
}

fn config_map(name: &str, label: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"l": label}}})
}

fn event(kind: &str, name: &str) -> (String, String) {
    (kind.to_owned(), name.to_owned())
}

#[tokio::test]
async fn watch_sends_initial_objects_then_changes() {
    let admin = admin().await;
    admin.post(MAPS, config_map("a", "1")).await.ok();
    let mut watch = WatchReader::start(&admin, "").await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    admin.post(MAPS, config_map("b", "1")).await.ok();
    admin.patch(&format!("{MAPS}/b"), "merge-patch", json!({"data": {"x": "y"}})).await.ok();
    admin.delete(&format!("{MAPS}/a")).await.ok();
    assert_eq!(watch.event().await, event("ADDED", "b"));
    assert_eq!(watch.event().await, event("MODIFIED", "b"));
    assert_eq!(watch.event().await, event("DELETED", "a"));
}

#[tokio::test]
async fn watch_from_resource_version_misses_no_events() {
    let admin = admin().await;
    let version = admin.get(MAPS).await.ok()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    for name in ["a", "b", "c"] {
        admin.post(MAPS, config_map(name, "1")).await.ok();
    }
    let mut watch = WatchReader::start(&admin, &format!("resourceVersion={version}")).await;
    for name in ["a", "b", "c"] {
        assert_eq!(watch.event().await, event("ADDED", name));
    }
}

#[tokio::test]
async fn watch_resumes_after_restart() {
    let store = std::sync::Arc::new(kube_store::MemoryStore::new());
    let admin = AdminFixture::with_store(store.clone(), kube_api::Config::default()).await;
    let seen = admin.post(MAPS, config_map("a", "1")).await.ok();
    admin.delete(&format!("{MAPS}/a")).await.ok();
    drop(admin);

    let admin = AdminFixture::with_store(store, kube_api::Config::default()).await;
    let version = seen["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watch = WatchReader::start(&admin, &format!("resourceVersion={version}&timeoutSeconds=60")).await;
    admin.post(MAPS, config_map("b", "1")).await.ok();
    assert_eq!([watch.event().await, watch.event().await], [event("DELETED", "a"), event("ADDED", "b")]);
}

#[tokio::test]
async fn watch_sends_deleted_when_object_leaves_selector() {
    let admin = admin().await;
    let mut watch = WatchReader::start(&admin, "labelSelector=l%3Din").await;
    let label = async |value: &str| {
        admin
            .patch(&format!("{MAPS}/a"), "merge-patch", json!({"metadata": {"labels": {"l": value}}}))
            .await
            .ok()
    };
    admin.post(MAPS, config_map("a", "out")).await.ok();
    label("in").await;
    let left = label("out").await;
    label("in").await;
    admin.delete(&format!("{MAPS}/a")).await.ok();
    assert_eq!(watch.event().await, event("ADDED", "a"));
    let gone = watch.next().await.unwrap();
    assert_eq!(gone["type"], "DELETED");
    assert_eq!(gone["object"]["metadata"]["labels"]["l"], "in");
    assert_eq!(gone["object"]["metadata"]["resourceVersion"], left["metadata"]["resourceVersion"]);
    assert_eq!(watch.event().await, event("ADDED", "a"));
    assert_eq!(watch.event().await, event("DELETED", "a"));
}

#[tokio::test]
async fn watch_initial_events_end_with_bookmark() {
    let admin = admin().await;
    admin.post(MAPS, config_map("a", "1")).await.ok();
    let parameters = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut watch = WatchReader::start(&admin, parameters).await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    let bookmark = watch.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    assert_eq!(bookmark["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
}

#[tokio::test(start_paused = true)]
async fn watch_without_resource_version_ends_initial_events_with_bookmark() {
    let admin = admin().await;
    admin.post(MAPS, config_map("a", "1")).await.ok();

    for parameters in ["allowWatchBookmarks=true", "allowWatchBookmarks=true&resourceVersion=0"] {
        let mut watch = WatchReader::start(&admin, parameters).await;
        assert_eq!(watch.event().await, event("ADDED", "a"));

        let bookmark = watch.next().await.unwrap();
        assert_eq!(bookmark["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    }
}

#[tokio::test(start_paused = true)]
async fn watch_list_from_future_resource_version_gets_error_event() {
    let admin = admin().await;
    let parameters = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=999999";
    let mut watch = WatchReader::start(&admin, parameters).await;

    let error = watch.next().await.unwrap();
    assert_eq!(error["type"], "ERROR");
    assert_eq!(error["object"]["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
    assert_eq!(watch.next().await, None);
}

#[tokio::test]
async fn watch_skips_initial_events_when_disabled() {
    let admin = admin().await;
    admin.post(MAPS, config_map("a", "1")).await.ok();
    let mut watch =
        WatchReader::start(&admin, "sendInitialEvents=false&resourceVersionMatch=NotOlderThan").await;
    admin.post(MAPS, config_map("b", "1")).await.ok();
    assert_eq!(watch.event().await, event("ADDED", "b"));
}

#[tokio::test]
async fn idle_watch_receives_bookmarks() {
    let interval = std::time::Duration::from_millis(10);
    let admin = AdminFixture::with_config(kube_api::Config {
        bookmark_interval: interval,
        ..kube_api::Config::default()
    })
    .await;
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}});
    let secret = admin.post("/api/v1/namespaces/default/secrets", secret).await.ok();
    let version = secret["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watch =
        WatchReader::start(&admin, &format!("allowWatchBookmarks=true&resourceVersion={version}")).await;
    admin
        .post(
            "/api/v1/namespaces",
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x"}}),
        )
        .await
        .ok();
    let bookmark = watch.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    let number = |v: &Value| v["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(number(&bookmark["object"]) > number(&secret));
}

#[tokio::test]
async fn watch_ends_after_timeout_seconds() {
    let admin = admin().await;
    let mut watch = WatchReader::start(&admin, "timeoutSeconds=1").await;
    assert_eq!(watch.next().await, None);
}

#[tokio::test]
async fn watch_from_expired_version_gets_410_error_event() {
    let config = kube_api::Config { watch_ring_bytes: 1, ..kube_api::Config::default() };
    let admin = AdminFixture::with_config(config).await;
    let first = admin.post(MAPS, config_map("a", "1")).await.ok();
    for label in ["2", "3", "4"] {
        admin
            .patch(&format!("{MAPS}/a"), "merge-patch", json!({"metadata": {"labels": {"l": label}}}))
            .await
            .ok();
    }
    admin.get(MAPS).await.ok();
    let version = first["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watch = WatchReader::start(&admin, &format!("resourceVersion={version}")).await;
    let error = watch.next().await.unwrap();
    assert_eq!(error["type"], "ERROR");
    assert_eq!((&error["object"]["code"], &error["object"]["reason"]), (&json!(410), &json!("Expired")));
    assert_eq!(watch.next().await, None);
}

#[tokio::test]
async fn slow_watcher_is_terminated() {
    assert_slow_watcher_is_terminated(kube_api::Config { watch_queue: 4, ..kube_api::Config::default() })
        .await;
    assert_slow_watcher_is_terminated(kube_api::Config {
        watch_queue_bytes: 2048,
        ..kube_api::Config::default()
    })
    .await;
}

async fn assert_slow_watcher_is_terminated(config: kube_api::Config) {
    let admin = AdminFixture::with_config(config).await;
    let mut watch = WatchReader::start(&admin, "timeoutSeconds=10").await;
    for at in 0..20 {
        admin.post(MAPS, config_map(&format!("m{at}"), "1")).await.ok();
    }
    admin.get(MAPS).await.ok();
    let mut seen = 0;
    while watch.next().await.is_some() {
        seen += 1;
    }
    assert!(seen < 20, "{seen}");
}

#[tokio::test]
async fn watch_supports_table_format() {
    let admin = admin().await;
    admin.post(MAPS, config_map("a", "1")).await.ok();
    let request = http::Request::builder().uri(format!("{MAPS}?watch=true&timeoutSeconds=1"));
    let request = request.header("accept", "application/json;as=Table;v=v1;g=meta.k8s.io");
    let response = admin.send(request.body(Full::default()).unwrap()).await;
    let mut body = response.into_body();
    let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
    let event: Value = serde_json::from_slice(&frame).unwrap();
    assert_eq!(event["object"]["kind"], "Table");
    assert_eq!(event["object"]["rows"][0]["cells"][0], "a");
}

#[tokio::test]
async fn uncached_events_can_be_listed_and_watched() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let admin = admin().await;
    let before = admin.get(EVENTS).await.ok()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    // Create more Events than fit in the watch cache's history.
    for name in ["a", "b", "c"] {
        let about = json!({"kind": "Pod", "namespace": "default", "name": name});
        let one =
            json!({"metadata": {"name": name}, "involvedObject": about, "message": "m".repeat(200 << 10)});
        admin.post(EVENTS, one).await.ok();
    }
    admin.delete(&format!("{EVENTS}/a")).await.ok();
    let page = admin.get(&format!("{EVENTS}?limit=1&resourceVersion=0")).await.ok();
    assert_eq!(
        (&page["items"][0]["metadata"]["name"], &page["metadata"]["remainingItemCount"]),
        (&json!("b"), &json!(1))
    );
    let mut past = WatchReader::start_at(&admin, EVENTS, &format!("resourceVersion={before}")).await;
    let mut now = WatchReader::start_at(&admin, EVENTS, "fieldSelector=involvedObject.name%3Dc").await;
    admin.delete(&format!("{EVENTS}/c")).await.ok();
    for (kind, name) in [("ADDED", "a"), ("ADDED", "b"), ("ADDED", "c"), ("DELETED", "a"), ("DELETED", "c")] {
        assert_eq!(past.event().await, event(kind, name));
    }
    assert_eq!([now.event().await, now.event().await], [event("ADDED", "c"), event("DELETED", "c")]);
}
