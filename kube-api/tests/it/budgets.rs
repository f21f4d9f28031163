//! Memory limits for decoding: small request bodies that would expand to gigabytes are rejected, and
//! legitimate objects with many small values are accepted.

use http::Method;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::raw::{AdminFixture, admin};

const PODS: &str = "/api/v1/namespaces/default/pods";
const THINGS: &str = "/apis/a.example/v1/things";
const JSON: &str = "application/json";

fn repeated_array(item: &str, count: usize) -> String {
    format!("[{}]", vec![item; count].join(","))
}

fn pod(containers: &str) -> String {
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"p"}},"spec":{{"containers":{containers}}}}}"#
    )
}

/// Encodes a length-delimited protobuf field.
fn protobuf_field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    let mut length = bytes.len();
    while length > 127 {
        out.push(length.to_le_bytes()[0] | 128);
        length >>= 7;
    }
    [&out, &length.to_le_bytes()[..1], bytes].concat()
}

async fn server_with_crd(spec: Value) -> AdminFixture {
    let admin = admin().await;
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    let names = json!({"plural": "things", "kind": "Thing"});
    let spec = json!({"group": "a.example", "scope": "Cluster", "names": names, "versions": [version]});
    let crd = json!({"metadata": {"name": "things.a.example"}, "spec": spec});
    admin.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await.ok();
    let deadline = Deadline::start();
    while admin.get(THINGS).await.code != 200 {
        deadline.yield_now().await;
    }
    admin
}

fn thing(spec: &str) -> String {
    format!(r#"{{"apiVersion":"a.example/v1","kind":"Thing","metadata":{{"name":"t"}},"spec":{spec}}}"#)
}

#[tokio::test]
async fn decode_memory_limit_rejects_million_containers_in_every_format() {
    let admin = admin().await;
    let containers = repeated_array("{}", 1_000_000);
    admin.client().await;
    admin.call(Method::POST, PODS, JSON, pod(r#"[{"name":"c","image":"i"}]"#)).await.ok();
    let names = protobuf_field(1, &[protobuf_field(1, b"v1"), protobuf_field(2, b"Pod")].concat());
    let protobuf =
        [b"k8s\0".to_vec(), names, protobuf_field(2, &protobuf_field(2, &b"\x12\0".repeat(1_000_000)))]
            .concat();
    let cbor = [b"\xa1\x64spec\xa1\x6acontainers\x9f".to_vec(), b"\xa1\x60\x60".repeat(1_000_000)].concat();
    let one = format!("{PODS}/p?fieldManager=m");
    let replace = format!(r#"[{{"op":"replace","path":"/spec/containers","value":{containers}}}]"#);
    for (method, target, media, body) in [
        (Method::POST, PODS, JSON, pod(&containers).into_bytes()),
        (Method::POST, PODS, JSON, pod(&repeated_array(r#"{"":0}"#, 400_000)).into_bytes()),
        (Method::POST, PODS, "application/vnd.kubernetes.protobuf", protobuf),
        (Method::PATCH, &one, "application/merge-patch+json", pod(&containers).into_bytes()),
        (Method::PATCH, &one, "application/apply-patch+yaml", pod(&containers).into_bytes()),
        (Method::PATCH, &one, "application/json-patch+json", replace.into_bytes()),
    ] {
        assert_eq!(admin.call(method, target, media, body).await.code, 413, "{media}");
    }
    use kube_api_schema::decode::{DecodeError, MediaType, decode};
    assert_eq!(decode(&cbor, MediaType::Cbor), Err(DecodeError::TooLarge));
    let aliases = format!("a: &a {}\nb: {}", "x".repeat(1 << 20), repeated_array("*a", 50));
    let error = decode(aliases.as_bytes(), MediaType::Yaml).unwrap_err().to_string();
    assert!(error.contains("aliases may add 8 MiB"), "{error}");
}

#[tokio::test]
async fn validation_error_list_is_truncated() {
    let admin = admin().await;
    admin.client().await;
    let owners = Value::from_iter((0..20_000).map(|n| json!({"controller": true, "name": n.to_string()})));
    let owned = format!(r#"{{"metadata":{{"name":"p","ownerReferences":{owners}}}}}"#);
    for body in [pod(&repeated_array("{}", 20_000)), owned] {
        let response = admin.call(Method::POST, PODS, JSON, body).await;
        let (code, _, message) = response.status();
        assert!(code == 422 && message.ends_with("the rest is not shown]"), "{code}");
        assert!(
            message.len() < 3 << 20 && response.json()["details"]["causes"].as_array().unwrap().len() <= 1001
        );
    }
}

#[tokio::test]
async fn decode_memory_limit_rejects_exponential_crd_defaults() {
    let mut nested = json!({"type": "string", "default": "x".repeat(1000)});
    for _ in 0..4 {
        let items = json!({"type": "object", "properties": {"a": nested}});
        nested = json!({"type": "array", "items": items, "default": vec![json!({}); 100]});
    }
    let admin = server_with_crd(nested).await;
    assert_eq!(admin.call(Method::POST, THINGS, JSON, thing("[{}]")).await.code, 413);
    admin.call(Method::POST, THINGS, JSON, thing("[]")).await.ok();
}

#[tokio::test]
async fn decode_memory_limit_accepts_objects_with_many_small_values() {
    let either =
        json!({"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]});
    let items = json!({"type": "object", "properties": {"a": either}});
    let admin = server_with_crd(json!({"type": "array", "items": items})).await;
    let body = thing(&repeated_array(r#"{"a":""}"#, 150_000));
    let apply = format!("{THINGS}/t?fieldManager=m");
    assert_eq!(admin.call(Method::PATCH, &apply, "application/apply-patch+yaml", body).await.code, 201);
    let full = repeated_array(r#"{"name":"v12345"}"#, (3 << 20) / 18);
    assert!(
        kube_api_schema::decode::decode(full.as_bytes(), kube_api_schema::decode::MediaType::Json).is_ok()
    );
}
