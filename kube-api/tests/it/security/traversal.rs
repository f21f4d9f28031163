//! URLs, names and continue tokens that try to reach objects outside the request's path.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Method;
use kube_api::Config;
use kube_store::{MemoryStore, Store, StoreExt};
use serde_json::{Value, json};

use crate::authorization::{admin as boss, caller, server};
use crate::custom::{CRDS, WIDGETS, definition, widget};
use crate::raw::{AdminFixture, admin};
use crate::watch::WatchReader;

const CORE: &str = "/api/v1/namespaces/default";

/// Permissions in a namespace do not apply to cluster-scoped resources.
#[tokio::test]
async fn security_namespaced_path_cannot_reach_cluster_scoped_resource() {
    let server = server().await;
    let admin_caller = boss(&server);
    let mut of_cluster = definition();
    of_cluster["spec"]["scope"] = "Cluster".into();
    admin_caller.send("POST", CRDS, of_cluster).await.ok();
    let whole = "/apis/example.com/v1/widgets";
    admin_caller.send("POST", whole, widget("a", json!({"color": "red"}))).await.ok();
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rules = json!([{"verbs": ["*"], "apiGroups": ["example.com"], "resources": ["*"]}]);
    admin_caller
        .send("POST", &format!("{rbac}/roles"), json!({"metadata": {"name": "all"}, "rules": rules}))
        .await
        .ok();
    let of_role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "all"});
    let ann = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann"});
    let binding = json!({"metadata": {"name": "ann"}, "roleRef": of_role, "subjects": [ann]});
    admin_caller.send("POST", &format!("{rbac}/rolebindings"), binding).await.ok();
    let ann = caller(&server, "ann", &[]);
    let patch = json!({"spec": {"color": "blue"}});
    for (method, target, body) in [
        ("GET", WIDGETS.to_owned(), Value::Null),
        ("GET", format!("{WIDGETS}/a"), Value::Null),
        ("GET", format!("{WIDGETS}/a/status"), Value::Null),
        ("PATCH", format!("{WIDGETS}/a"), patch.clone()),
        ("PATCH", format!("{WIDGETS}/a/scale"), patch),
        ("POST", WIDGETS.to_owned(), widget("b", json!({"color": "red"}))),
        ("DELETE", format!("{WIDGETS}/a"), Value::Null),
        ("DELETE", WIDGETS.to_owned(), Value::Null),
    ] {
        ann.send_until(404, method, &target, body.clone()).await;
        assert_eq!(admin_caller.send(method, &target, body).await.code, 404, "{method} {target}");
        assert_eq!(ann.get(&format!("{whole}/a")).await.code, 403);
    }
    assert_eq!(admin_caller.get(&format!("{whole}/a")).await.ok()["spec"]["color"], "red");
}

/// Returns a continue token with some of its fields replaced.
fn forged_token(token: &str, changes: &Value) -> String {
    let mut payload: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
    for (key, value) in changes.as_object().unwrap() {
        assert!(payload.get(key).is_some(), "tokens have no {key}: {payload}");
        payload[key] = value.clone();
    }
    URL_SAFE_NO_PAD.encode(payload.to_string())
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

/// Uses two resources where one's plural name is a prefix of the other's, as are their storage keys.
#[tokio::test]
async fn security_list_and_watch_stay_within_resource_prefix() {
    let admin = admin().await;
    for (plural, kind) in [("widgets", "Widget"), ("widgetsets", "WidgetSet")] {
        let mut one = definition();
        one["metadata"]["name"] = format!("{plural}.example.com").into();
        one["spec"]["names"] = json!({"plural": plural, "kind": kind});
        admin.post(CRDS, one).await.ok();
        let path = WIDGETS.replace("widgets", plural);
        for name in ["a", "b"] {
            let object = json!({"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": format!("{plural}-{name}")},
                "spec": {"color": "red"}});
            admin.post(&path, object).await.ok();
        }
    }
    let first = admin.get(&format!("{WIDGETS}?limit=1")).await.ok();
    let token = first["metadata"]["continue"].as_str().unwrap();
    for after in
        ["../widgetsets/default/", "a/../../widgetsets/", "\u{0}", "~", "default/~", "/", "sets/default/a"]
    {
        let target = format!("{WIDGETS}?limit=9&continue={}", forged_token(token, &json!({"a": after})));
        let response = admin.get(&target).await;
        assert!(
            response.code == 400 || names(&response.ok()).iter().all(|name| name.starts_with("widgets-")),
            "{after:?}: {response:?}"
        );
    }
    let elsewhere = forged_token(token, &json!({"p": "/registry/example.com/widgetsets/default/"}));
    assert_eq!(admin.get(&format!("{WIDGETS}?continue={elsewhere}")).await.code, 400);
    for name in ["..%2Fwidgetsets%2Fdefault%2Fwidgetsets-a", "widgetsets-a", "%2F", "*"] {
        let response = admin.get(&format!("{WIDGETS}?fieldSelector=metadata.name%3D{name}")).await;
        assert!(response.code == 400 || names(&response.ok()).is_empty(), "{name}: {response:?}");
    }
    let mut lines = WatchReader::start_at(&admin, WIDGETS, "").await;
    let sets = WIDGETS.replace("widgets", "widgetsets");
    admin.delete(&format!("{sets}/widgetsets-a")).await.ok();
    admin.delete(&format!("{WIDGETS}/widgets-a")).await.ok();
    let events = [lines.event().await, lines.event().await, lines.event().await];
    assert!(events.iter().all(|(_, name)| name.starts_with("widgets-")), "{events:?}");
}

/// Returns all keys in the store except leases, which the servers update themselves.
async fn keys(store: &MemoryStore) -> Vec<String> {
    let all = store.list("/").await.unwrap().kvs;
    let all = all.into_iter().map(|kv| String::from_utf8(kv.key.to_vec()).unwrap());
    all.filter(|key| !key.contains("/leases/")).collect()
}

#[tokio::test]
async fn security_object_names_cannot_traverse_store_keys() {
    let store = Arc::new(MemoryStore::new());
    let admin = AdminFixture::with_store(Arc::clone(&store), Config::default()).await;
    let data = json!({"metadata": {"name": "a"}, "data": {"a": "b"}});
    admin.post(&format!("{CORE}/configmaps"), data.clone()).await.ok();
    admin.post(&format!("{CORE}/secrets"), json!({"metadata": {"name": "a"}})).await.ok();
    let before = keys(&store).await;
    let long = "x".repeat(4097);
    for part in
        ["..", ".", "%2e%2e", "a%2f..%2f..%2fsecrets", "..%2fsecrets%2fa", "%00", "a%00", "%ff", "%", &long]
    {
        for target in [
            format!("{CORE}/configmaps/{part}"),
            format!("/api/v1/namespaces/{part}/configmaps/a"),
            format!("/api/v1/namespaces/{part}"),
        ] {
            for method in [Method::GET, Method::PUT, Method::PATCH, Method::DELETE] {
                let kind =
                    if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
                let response = admin.call(method.clone(), &target, kind, data.to_string()).await;
                assert!((400..=404).contains(&response.code), "{method} {target}: {response:?}");
            }
        }
    }
    // Names in the request body cannot traverse keys either.
    for name in ["..", "a/b", "../secrets/b", "a%2fb", "a\u{0}", "", &long] {
        for meta in [json!({"name": name}), json!({"name": "b", "namespace": format!("default/{name}")})] {
            let mut object = data.clone();
            object["metadata"] = meta;
            let response = admin.post(&format!("{CORE}/configmaps"), object).await;
            assert!([400, 422].contains(&response.code), "{name:?}: {response:?}");
        }
        let role = json!({"metadata": {"name": name}, "rules": []});
        let response = admin.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", role).await;
        assert_eq!(response.code, 422, "{name:?}: {response:?}");
    }
    assert_eq!(keys(&store).await, before);
}

#[tokio::test]
async fn security_continue_token_is_valid_only_for_its_list() {
    let store = Arc::new(MemoryStore::new());
    let admin = AdminFixture::with_store(Arc::clone(&store), Config::default()).await;
    for name in ["a", "b"] {
        admin.post(&format!("{CORE}/configmaps"), json!({"metadata": {"name": name}})).await.ok();
        admin.post(&format!("{CORE}/secrets"), json!({"metadata": {"name": name}})).await.ok();
    }
    let first = admin.get(&format!("{CORE}/configmaps?limit=1")).await.ok();
    let meta = &first["metadata"];
    let token = meta["continue"].as_str().unwrap();
    let version = meta["resourceVersion"].as_str().unwrap();
    let future = forged_token(token, &json!({"rv": 9_000_000_000_i64}));
    let negative = forged_token(token, &json!({"rv": -1}));
    let other = forged_token(token, &json!({"v": "meta.k8s.io/v1"}));
    let check = async |code: u16, target: String| {
        let status = admin.get(&target).await.status();
        assert_eq!(status.0, code, "{target}: {}", status.2);
    };
    check(400, format!("{CORE}/secrets?continue={token}")).await;
    check(400, format!("/api/v1/configmaps?continue={token}")).await;
    check(400, format!("/api/v1/namespaces/kube-system/configmaps?continue={token}")).await;
    for bad in [&negative, &other, &token[1..], "AAAA"] {
        check(400, format!("{CORE}/configmaps?continue={bad}")).await;
    }
    let response = admin.get(&format!("{CORE}/configmaps?continue={future}")).await;
    assert!([400, 410, 504].contains(&response.code), "{response:?}");
    check(504, format!("{CORE}/configmaps?resourceVersion=9000000000")).await;
    check(200, format!("{CORE}/configmaps?continue={token}")).await;
    admin.post(&format!("{CORE}/configmaps"), json!({"metadata": {"name": "c"}})).await.ok();
    store.compact(store.revision().await.unwrap()).await.unwrap();
    check(410, format!("{CORE}/configmaps?limit=1&continue={token}")).await;
    check(410, format!("{CORE}/configmaps?resourceVersion={version}&resourceVersionMatch=Exact")).await;
}
