//! Adding and removing kinds on a running server.

use std::sync::Arc;

use kube_api::kinds::{Kind, Kinds, Scope, StorageKey};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};
use crate::watch::WatchReader;

pub(crate) const NOTES: &str = "/apis/example.com/v1/namespaces/default/notes";

/// Returns a `Note` kind, which is a renamed copy of ConfigMap.
pub(crate) fn note_kind(scope: Scope) -> Kind {
    let map = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let storage = StorageKey { group: "example.com".into(), plural: "notes".into(), version: "v1".into() };
    Kind {
        group: "example.com".into(),
        kind: "Note".into(),
        plural: "notes".into(),
        singular: "note".into(),
        scope,
        storage,
        ..Kind::clone(map)
    }
}

pub(crate) fn note(name: &str) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Note", "metadata": {"name": name}, "data": {"a": "b"}})
}

#[tokio::test]
async fn kind_added_at_runtime_is_served_until_removed() {
    let admin = admin().await;
    assert_eq!(admin.get(NOTES).await.code, 404);
    let pods = admin.server.kinds().find("", "v1", "pods").cloned().unwrap();
    let mut others = WatchReader::start(&admin, "").await;
    admin.server.add_kinds([note_kind(Scope::Namespaced)]);
    assert!(Arc::ptr_eq(&pods, admin.server.kinds().find("", "v1", "pods").unwrap()));
    let mut lines = WatchReader::start_at(&admin, NOTES, "").await;
    admin.post(NOTES, note("a")).await.ok();
    assert_eq!(lines.event().await, ("ADDED".to_owned(), "a".to_owned()));
    assert_eq!(admin.get(&format!("{NOTES}/a")).await.ok()["data"], json!({"a": "b"}));
    let listed = admin.get("/apis/example.com/v1").await.ok();
    assert_eq!(listed["resources"][0]["name"], "notes");
    let schemas = admin.get("/openapi/v3/apis/example.com/v1").await.ok();
    assert!(schemas["paths"].get("/apis/example.com/v1/namespaces/{namespace}/notes").is_some());
    assert!(admin.server.remove_kind("example.com", "v1", "notes"));
    assert!(!admin.server.remove_kind("example.com", "v1", "notes"));
    assert_eq!(lines.next().await, None, "a watch of what is gone ends");
    assert_eq!(admin.get(NOTES).await.code, 404);
    assert_eq!(admin.get("/apis/example.com/v1").await.code, 404);
    // Watches of other kinds are unaffected.
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}});
    admin.post("/api/v1/namespaces/default/configmaps", map).await.ok();
    assert_eq!(others.event().await, ("ADDED".to_owned(), "m".to_owned()));
    // Stored objects reappear when the kind is added again.
    admin.server.add_kinds([note_kind(Scope::Namespaced)]);
    assert_eq!(admin.get(NOTES).await.ok()["items"][0]["metadata"]["name"], "a");
}

#[tokio::test]
async fn server_works_with_only_custom_kinds() {
    for scope in [Scope::Cluster, Scope::Namespaced] {
        let kinds = Arc::new(Kinds::new([Arc::new(note_kind(scope))]));
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).kinds(kinds).build().await.unwrap();
        let admin = AdminFixture { service: server.as_user(User::admin()), server };
        let path = if scope == Scope::Cluster { "/apis/example.com/v1/notes" } else { NOTES };
        admin.post(path, note("a")).await.ok();
        assert_eq!(admin.get(path).await.ok()["items"].as_array().unwrap().len(), 1);
        assert_eq!(admin.get("/api/v1/pods").await.code, 404);
        assert_eq!(admin.get("/apis").await.ok()["groups"].as_array().unwrap().len(), 1);
        admin.get("/openapi/v2").await.ok();
    }
}

#[tokio::test]
async fn core_and_events_api_share_watch_and_field_selectors() {
    let admin = admin().await;
    let core = "/api/v1/namespaces/default/events";
    let events = "/apis/events.k8s.io/v1/namespaces/default/events";
    let mut lines = WatchReader::start_at(&admin, events, "fieldSelector=regarding.name%3Dweb").await;
    for name in ["db", "web"] {
        let object = json!({"kind": "Pod", "name": name, "namespace": "default"});
        let event = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": name}, "involvedObject": object, "message": "m",
            "reportingComponent": format!("{name}-controller"), "reportingInstance": "i",
        });
        admin.post(core, event).await.ok();
    }
    let event = lines.next().await.unwrap();
    assert_eq!(event["object"]["regarding"]["name"], "web");
    assert_eq!(
        (&event["object"]["note"], &event["object"]["apiVersion"]),
        (&json!("m"), &json!("events.k8s.io/v1"))
    );
    let found = admin.get(&format!("{events}?fieldSelector=regarding.name%3Dweb")).await.ok();
    assert_eq!(found["items"].as_array().unwrap().len(), 1);
    assert_eq!(found["items"][0]["regarding"]["name"], "web");
    let found = admin
        .get(&format!("{core}?fieldSelector=involvedObject.name%3Ddb&limit=5&resourceVersion=0"))
        .await
        .ok();
    assert_eq!(found["items"][0]["involvedObject"]["name"], "db");
    // Newer Events set `reportingComponent` instead of `source`.
    let found = admin.get(&format!("{core}?fieldSelector=source%3Ddb-controller")).await.ok();
    assert_eq!(found["items"][0]["metadata"]["name"], "db");
}

#[tokio::test]
async fn aggregated_discovery_supports_etag_caching() {
    let admin = admin().await;
    let get_discovery = async |tag: Option<&http::HeaderValue>| {
        let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let mut request = http::Request::builder().uri("/apis").header("accept", accept);
        if let Some(tag) = tag {
            request = request.header("if-none-match", tag);
        }
        crate::raw::collect(admin.send(request.body(http_body_util::Full::default()).unwrap()).await).await
    };
    let first = get_discovery(None).await;
    let tag = &first.headers["etag"];
    assert_eq!(first.ok()["kind"], "APIGroupDiscoveryList");
    let same = get_discovery(Some(tag)).await;
    assert_eq!((same.code, &same.headers["content-type"]), (304, &first.headers["content-type"]));
    admin.server.add_kinds([note_kind(Scope::Cluster)]);
    assert_eq!(get_discovery(Some(tag)).await.code, 200);
}
