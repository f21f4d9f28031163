//! Small request bodies that expand enormously, and numbers at the limits of their types.

use http::Method;
use serde_json::{Value, json};

use crate::raw::{AdminFixture, TestResponse, admin};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const YAML: &str = "application/yaml";
const APPLY: &str = "application/apply-patch+yaml";
/// The request body size limit, in bytes.
const MAX_BODY_BYTES: usize = 3 << 20;

/// Builds a YAML alias bomb: a document of under a kilobyte that expands to a million values.
fn yaml_bomb() -> String {
    let mut text =
        String::from("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\nx0: &x0 [0,0,0,0,0,0,0,0,0,0]\n");
    for at in 1..6 {
        let all = vec![format!("*x{}", at - 1); 10].join(",");
        text.push_str(&format!("x{at}: &x{at} [{all}]\n"));
    }
    text
}

async fn assert_unchanged(admin: &AdminFixture, before: &Value) {
    assert_eq!(admin.get(&format!("{MAPS}/a")).await.ok(), *before);
}

#[tokio::test]
async fn security_yaml_bombs_deep_and_oversized_bodies_are_rejected() {
    let admin = admin().await;
    let before = admin.post(MAPS, json!({"metadata": {"name": "a"}, "data": {"a": "b"}})).await.ok();
    let deep = "[".repeat(10_000);
    let object = format!("{MAPS}/a");
    let long = format!("{{\"data\": {{\"a\": \"{}\"}}}}", "x".repeat(MAX_BODY_BYTES));
    let apply = format!("{object}?fieldManager=a");
    let merge = "application/merge-patch+json";
    for (method, target, kind, body, code, expected) in [
        (Method::POST, MAPS, YAML, yaml_bomb(), 400, "alias"),
        (Method::PUT, &object, YAML, yaml_bomb(), 400, "alias"),
        (Method::PATCH, &apply, APPLY, yaml_bomb(), 400, "alias"),
        (Method::POST, MAPS, YAML, deep.clone(), 400, "recursion limit"),
        (Method::PATCH, &apply, APPLY, deep.clone(), 400, "recursion limit"),
        (Method::POST, MAPS, "application/json", deep.clone(), 400, "depth"),
        (Method::PATCH, &object, merge, format!("{{\"data\": {deep}"), 400, "depth"),
        (Method::POST, MAPS, "application/json", long.clone(), 413, "3145728"),
        (Method::POST, MAPS, YAML, long.clone(), 413, "3145728"),
        (Method::PATCH, &apply, APPLY, long.clone(), 413, "3145728"),
        (Method::PATCH, &object, merge, long, 413, "3145728"),
    ] {
        let status = admin.call(method.clone(), target, kind, body).await.status();
        assert!(
            status.0 == code && status.2.contains(expected),
            "{method} {kind}: {status:?}, not {code} {expected}"
        );
        assert_unchanged(&admin, &before).await;
    }
}

#[tokio::test]
async fn security_patches_cannot_amplify_size_or_cost() {
    let admin = admin().await;
    let data = json!({"a": "x".repeat(1000)});
    let before = admin.post(MAPS, json!({"metadata": {"name": "a"}, "data": data})).await.ok();
    let target = format!("{MAPS}/a");
    let copy = |from: &str, path: &str| json!({"op": "copy", "from": from, "path": path});
    let many: Vec<Value> = (0..10_001).map(|at| copy("/data/a", &format!("/data/b{at}"))).collect();
    let doubling = vec![copy("/data", "/data/more"); 64];
    let large: Vec<Value> = (0..10_000).map(|at| copy("/data/a", &format!("/data/b{at}"))).collect();
    for (patch, code) in [(many, 413), (doubling, 422), (large, 422)] {
        let response = admin.patch(&target, "json-patch", Value::Array(patch)).await.status();
        assert_eq!(response.0, code, "{:.200}", response.2);
        assert_unchanged(&admin, &before).await;
    }
    // Long lists are merged by key, not in quadratic time.
    let endpoints = "/api/v1/namespaces/default/services";
    let port = |at: usize| json!({"port": at, "name": format!("p{at}")});
    let ports: Vec<Value> = (1..=20_000).map(port).collect();
    let service = json!({"metadata": {"name": "a"}, "spec": {"clusterIP": "None", "ports": ports}});
    admin.post(endpoints, service.clone()).await.ok();
    let merged = admin.patch(&format!("{endpoints}/a"), "strategic-merge-patch", service).await.ok();
    assert_eq!(merged["spec"]["ports"].as_array().unwrap().len(), 20_000);
}

/// Asserts that a number is rejected with 400 or 422 instead of being truncated.
fn assert_rejected(case: &str, response: &TestResponse) {
    assert!([400, 422].contains(&response.code), "{case}: {response:?}");
}

#[tokio::test]
async fn security_out_of_range_numbers_do_not_wrap() {
    let admin = admin().await;
    admin
        .post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}}))
        .await
        .ok();
    for name in ["a", "b"] {
        admin.post(MAPS, json!({"metadata": {"name": name}})).await.ok();
    }
    let above = "9223372036854775808";
    let below = "-9223372036854775809";
    for parameter in ["limit", "timeoutSeconds", "resourceVersion"] {
        for number in [below, "18446744073709551616", "1e3", "0x10", "+"] {
            assert_rejected(parameter, &admin.get(&format!("{MAPS}?{parameter}={number}")).await);
        }
    }
    assert_rejected("limit", &admin.get(&format!("{MAPS}?limit={above}")).await);
    let all = admin.get(&format!("{MAPS}?limit={}", i64::MAX)).await.ok();
    assert_eq!(all["items"].as_array().unwrap().len(), 2);
    for version in [i64::MAX.to_string(), above.to_owned(), u64::MAX.to_string()] {
        assert_eq!(admin.get(&format!("{MAPS}?resourceVersion={version}")).await.code, 504, "{version}");
    }
    // The first three numbers would wrap to port 80 if truncated to 32 or 16 bits.
    for number in ["4294967376", "65616", "-65456", above, below, "80.5"] {
        let port: Value = serde_json::from_str(number).unwrap();
        let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": port}]}});
        assert_rejected(number, &admin.post("/api/v1/namespaces/default/services", service).await);
        let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": port}]});
        let pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [container]}});
        assert_rejected(number, &admin.post("/api/v1/namespaces/default/pods", pod).await);
    }
    // The first number would wrap to 1 if truncated to 32 bits.
    for number in ["4294967297", above, "-1"] {
        let replicas: Value = serde_json::from_str(number).unwrap();
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let spec =
            json!({"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}, "template": template});
        let deployment = json!({"metadata": {"name": "a"}, "spec": spec});
        assert_rejected(
            number,
            &admin.post("/apis/apps/v1/namespaces/default/deployments", deployment).await,
        );
    }
}
