//! Invalid requests get a `Status` that explains the error, and store nothing.

use http::Method;
use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const JSON: &str = "application/json";

fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
}

fn config_map_with(name: &str, key: &str, value: Value) -> Value {
    let mut map = config_map(name);
    map[key] = value;
    map
}

async fn stored_config_maps(admin: &AdminFixture) -> Vec<Value> {
    admin.get(CONFIG_MAPS).await.ok()["items"].as_array().unwrap().clone()
}

/// Posts a body and asserts the expected code, reason and message, and that nothing was stored.
async fn assert_rejected(
    admin: &AdminFixture,
    target: &str,
    kind: &str,
    body: &str,
    expected: (u16, &str, &str),
) {
    let before = stored_config_maps(admin).await;
    let status = admin.call(Method::POST, target, kind, body.to_owned()).await.status();
    let (code, reason, message) = &status;
    assert_eq!((*code, reason.as_str()), (expected.0, expected.1), "{body:.200}: {message}");
    assert!(message.contains(expected.2), "{body:.200}: {message:?} should contain {:?}", expected.2);
    assert_eq!(stored_config_maps(admin).await, before);
}

/// Posts each case as JSON to the ConfigMap collection and asserts the rejection.
async fn assert_all_rejected(cases: impl IntoIterator<Item = (Value, (u16, &str, &str))>) {
    let admin = admin().await;
    for (body, expected) in cases {
        assert_rejected(&admin, CONFIG_MAPS, JSON, &body.to_string(), expected).await;
    }
}

#[tokio::test]
async fn unknown_duplicate_and_mistyped_fields_are_rejected() {
    let admin = admin().await;
    let strict = format!("{CONFIG_MAPS}?fieldValidation=Strict");
    let unknown = config_map_with("a", "datum", json!({})).to_string();
    assert_rejected(&admin, &strict, JSON, &unknown, (400, "BadRequest", "unknown field \"datum\"")).await;
    let twice = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"},"data":{"x":"1","x":"2"}}"#;
    assert_rejected(&admin, &strict, JSON, twice, (400, "BadRequest", "duplicate field \"data.x\"")).await;
    let number = "ConfigMap in version \"v1\" cannot be handled as a ConfigMap";
    assert_all_rejected([
        (config_map_with("a", "data", json!({"x": 1})), (400, "BadRequest", number)),
        (config_map_with("a", "data", json!("x")), (400, "BadRequest", "cannot be handled as a ConfigMap")),
    ])
    .await;
}

#[tokio::test]
async fn create_rejects_invalid_name_kind_namespace_or_version() {
    let other = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}});
    let meta = |meta: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta});
    let unnamed = "metadata.name: Required value: name or generateName is required";
    let elsewhere = "the namespace of the provided object does not match the namespace sent on the request";
    let versioned = "resourceVersion should not be set on objects to be created";
    assert_all_rejected([
        (config_map("A_b"), (422, "Invalid", "metadata.name: Invalid value: \"A_b\"")),
        (config_map("../../secrets/x"), (422, "Invalid", "metadata.name")),
        (meta(json!({})), (422, "Invalid", unnamed)),
        (other, (400, "BadRequest", "Secret")),
        (meta(json!({"name": "a", "namespace": "kube-system"})), (400, "BadRequest", elsewhere)),
        (meta(json!({"name": "a", "resourceVersion": "7"})), (400, "BadRequest", versioned)),
    ])
    .await;
}

#[tokio::test]
async fn malformed_request_bodies_are_rejected() {
    let admin = admin().await;
    for body in ["{", "[]", "", &"[".repeat(100_000)] {
        assert_rejected(&admin, CONFIG_MAPS, JSON, body, (400, "BadRequest", "")).await;
    }
    assert_rejected(&admin, CONFIG_MAPS, "application/yaml", "a: [", (400, "BadRequest", "")).await;
    let unknown = (415, "UnsupportedMediaType", "unknown format");
    assert_rejected(&admin, CONFIG_MAPS, "application/xml", "<a/>", unknown).await;
}

#[tokio::test]
async fn unknown_paths_and_invalid_write_options_are_rejected() {
    let admin = admin().await;
    let dry = format!("{CONFIG_MAPS}?dryRun=Some");
    let sometimes = format!("{CONFIG_MAPS}?fieldValidation=Sometimes");
    let cases = [
        ("/api/v1/namespaces/nowhere/configmaps", (404, "NotFound", "namespaces \"nowhere\" not found")),
        (
            "/api/v1/namespaces/default/things",
            (404, "NotFound", "the server could not find the requested resource"),
        ),
        (&dry, (422, "Invalid", "dryRun")),
        (&sometimes, (422, "Invalid", "fieldValidation")),
    ];
    for (target, expected) in cases {
        assert_rejected(&admin, target, JSON, &config_map("a").to_string(), expected).await;
    }
}

#[tokio::test]
async fn wrong_method_for_collection_or_object_returns_405() {
    let admin = admin().await;
    let before = stored_config_maps(&admin).await;
    let object = format!("{CONFIG_MAPS}/a");
    for (method, target) in
        [(Method::POST, object.as_str()), (Method::PUT, CONFIG_MAPS), (Method::PATCH, CONFIG_MAPS)]
    {
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let (code, reason, _) =
            admin.call(method.clone(), target, kind, config_map("a").to_string()).await.status();
        assert_eq!((code, reason.as_str()), (405, "MethodNotAllowed"), "{method} {target}");
    }
    assert_eq!(stored_config_maps(&admin).await, before);
}

#[tokio::test]
async fn oversized_request_body_returns_413() {
    let admin = admin().await;
    let body = format!("{{\"a\":\"{}\"}}", "x".repeat(3 * 1024 * 1024));
    let expected = (413, "RequestEntityTooLarge", "limit is 3145728");
    assert_rejected(&admin, CONFIG_MAPS, "application/json", &body, expected).await;
}

#[tokio::test]
async fn invalid_query_parameters_and_paths_are_rejected() {
    let admin = admin().await;
    admin.post(CONFIG_MAPS, config_map("a")).await.ok();
    admin.post(CONFIG_MAPS, config_map("b")).await.ok();
    let first = admin.get(&format!("{CONFIG_MAPS}?limit=1")).await.ok();
    let token = first["metadata"]["continue"].as_str().unwrap();
    let foreign = format!("/api/v1/namespaces/default/secrets?limit=1&continue={token}");
    let cases = [
        (format!("{CONFIG_MAPS}?labelSelector=a%20in"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?labelSelector=%3D%3D%3D"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?fieldSelector=spec.none%3Dx"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?limit=99999999999999999999"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?resourceVersion=x"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?resourceVersion=-1"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?resourceVersionMatch=Exact"), 422, "Invalid"),
        (format!("{CONFIG_MAPS}?resourceVersion=18446744073709551615"), 504, "Timeout"),
        (format!("{CONFIG_MAPS}?limit=1&continue=nonsense"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?limit=1&continue=e30"), 400, "BadRequest"),
        (format!("{CONFIG_MAPS}?sendInitialEvents=true"), 422, "Invalid"),
        (foreign, 400, "BadRequest"),
        ("/api/v1/namespaces/a%2fb/configmaps".to_owned(), 400, "BadRequest"),
        ("/api/v1/namespaces/default/configmaps/%2e%2e".to_owned(), 400, "BadRequest"),
        ("/api/v1/namespaces/default/nodes".to_owned(), 404, "NotFound"),
    ];
    for (target, code, reason) in cases {
        let status = admin.get(&target).await.status();
        assert_eq!((status.0, status.1.as_str()), (code, reason), "{target}: {}", status.2);
    }
}

#[tokio::test]
async fn invalid_patches_leave_object_unchanged() {
    let admin = admin().await;
    let target = format!("{CONFIG_MAPS}/a");
    let before = admin.post(CONFIG_MAPS, config_map("a")).await.ok();
    let many: Vec<Value> =
        (0..10_001).map(|_| json!({"op": "copy", "from": "/metadata", "path": "/data"})).collect();
    let cases = [
        ("json-patch", json!({"op": "add"}), 400),
        ("json-patch", json!([{"op": "test", "path": "/data/x", "value": "1"}]), 422),
        ("json-patch", json!([{"op": "remove", "path": "/nowhere"}]), 422),
        ("json-patch", Value::Array(many), 413),
        ("json-patch", json!([{"op": "replace", "path": "/metadata/name", "value": "b"}]), 400),
        ("merge-patch", json!("x"), 400),
        ("merge-patch", json!({"data": {"x": 1}}), 422),
        ("merge-patch", json!({"metadata": {"uid": "another"}}), 409),
        ("merge-patch", json!({"metadata": {"resourceVersion": "1"}}), 409),
        ("merge-patch", json!({"metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"}}), 200),
        ("apply-patch", json!({}), 415),
        ("strategic-merge-patch", json!([]), 400),
    ];
    for (kind, patch, code) in cases {
        let status = admin.patch(&target, kind, patch.clone()).await.status();
        assert_eq!(status.0, code, "{kind} {:.100}: {}", patch.to_string(), status.2);
        assert_eq!(admin.get(&target).await.ok(), before);
    }
}

#[tokio::test]
async fn unsupported_accept_header_returns_406() {
    let admin = admin().await;
    let get = |accept: &str| {
        let request = http::Request::builder().uri("/api/v1/namespaces/default").header("accept", accept);
        request.body(http_body_util::Full::default()).unwrap()
    };
    for (accept, code) in [
        ("image/png", 406),
        ("image/png, */*", 200),
        ("application/json;as=Something;v=v1;g=meta.k8s.io", 406),
        ("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", 200),
    ] {
        assert_eq!(admin.send(get(accept)).await.status().as_u16(), code, "{accept}");
    }
}
