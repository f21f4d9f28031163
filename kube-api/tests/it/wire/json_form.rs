use std::sync::Arc;

use kube_api::Config;
use kube_api_schema::decode::{MediaType, decode};
use kube_store::{MemoryStore, StoreExt};
use serde_json::json;

use super::{MAPS, PODS, TABLE, get_with, text};
use crate::raw::{AdminFixture, TestResponse, admin};

#[track_caller]
fn assert_field_order(response: &TestResponse, fields: &str) {
    let mut rest = text(response);
    for field in fields.split(' ') {
        (_, rest) =
            rest.split_once(&format!("\"{field}\":")).unwrap_or_else(|| panic!("{field}: {response:?}"));
    }
}

#[tokio::test]
async fn json_has_upstream_field_order_and_final_newline() {
    let admin = admin().await;
    let spec =
        json!({"initContainers": [{"name": "i", "image": "i"}], "containers": [{"name": "c", "image": "i"}]});
    let target = format!("{PODS}/a");
    let pod = "name namespace uid resourceVersion creationTimestamp managedFields manager operation fieldsV1 \
               spec initContainers name image containers status";

    for (response, fields) in [
        (admin.post(PODS, json!({"metadata": {"name": "a"}, "spec": spec})).await, pod),
        (admin.get(&target).await, pod),
        (admin.get(PODS).await, pod),
        (get_with(&admin, PODS, "accept", TABLE).await, "kind metadata columnDefinitions rows cells object"),
        (admin.get("/api/v1").await, "kind groupVersion resources"),
        (admin.delete(&target).await, pod),
        (admin.get(&target).await, "kind apiVersion status message reason details code"),
    ] {
        assert_field_order(&response, fields);
        assert!(text(&response).ends_with("}\n"), "{response:?}");
    }
    assert_field_order(&admin.get("/version").await, "major minor gitVersion compiler");
}

#[tokio::test]
async fn pretty_json_follows_parameter_and_user_agent() {
    let admin = admin().await;
    let data = json!({"a": "{[\", :\\".repeat(5000)});
    admin.post(MAPS, json!({"metadata": {"name": "a"}, "data": data})).await.ok();

    for path in [MAPS, &format!("{MAPS}/a"), &format!("{MAPS}/none"), "/api"] {
        for (query, agent, is_pretty) in
            [("pretty=true", "a", true), ("", "curl/8", true), ("pretty=false", "curl/8", false)]
        {
            let response = get_with(&admin, &format!("{path}?{query}"), "user-agent", agent).await;
            let value = response.json();
            let expected = if is_pretty { format!("{value:#}") } else { format!("{value}\n") };
            assert_eq!(response.bytes.len(), expected.len(), "{path} {query}");
        }
    }
    assert_eq!(admin.get(&format!("{MAPS}/a?pretty=1")).await.ok()["data"], data);
    assert!(text(&admin.get("/version").await).starts_with("{\n  \"major\": \"1\",\n"));
}

#[tokio::test]
async fn object_stored_in_earlier_field_order_is_unchanged_by_no_op_update() {
    const STORED: &str = concat!(
        r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"managedFields":[{"apiVersion":"v1","fieldsType":"FieldsV1","#,
        r#""fieldsV1":{"f:data":{".":{},"f:a":{}}},"manager":"m","operation":"Update","time":"2020-01-01T00:00:00Z"}],"#,
        r#""creationTimestamp":"2020-01-01T00:00:00Z","name":"a","namespace":"default","uid":"1"},"#,
        r#""binaryData":{"b":"AA=="},"data":{"a":"12"}}"#,
    );
    let store = Arc::new(MemoryStore::new());
    store.put("/registry/core/configmaps/default/a", STORED).await.unwrap();
    let admin = AdminFixture::with_store(store, Config::default()).await;

    let target = format!("{MAPS}/a");
    let before = admin.get(&target).await.ok();
    assert_eq!(admin.put(&target, before.clone()).await.ok(), before);
    assert_eq!(admin.patch(&target, "merge-patch", json!({})).await.ok(), before);

    let permuted = STORED.replace("12", "21");
    assert!(!kube_api_schema::object::eq_ignoring_field_order(STORED.as_bytes(), permuted.as_bytes()));
}

#[tokio::test]
async fn yaml_list_keeps_trailing_blank_lines_of_last_field() {
    let admin = admin().await;
    let secrets = "/api/v1/namespaces/default/secrets";
    admin.post(secrets, json!({"metadata": {"name": "a"}, "type": "a\nb\n\n"})).await.ok();

    let list = get_with(&admin, secrets, "accept", "application/yaml").await;
    assert_eq!(decode(&list.bytes, MediaType::Yaml).unwrap().value["items"][0]["type"], "a\nb\n\n");
}
