use proptest::prelude::*;
use serde_json::{Value, json};

use super::envelope::MAGIC;
use super::*;

/// Encodes a short length-delimited field.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let length = u8::try_from(content.len()).expect("it is short");
    [&[number << 3 | 2, length], content].concat()
}

fn envelope(version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let names = [field(1, version.as_bytes()), field(2, kind.as_bytes())].concat();
    [MAGIC, &field(1, &names), &field(2, raw), &[0x1a, 0, 0x22, 0]].concat()
}

/// Encodes an `ObjectMeta` with only a name. Its strings, `generation` and `creationTimestamp` are always written.
fn metadata(name: &str) -> Vec<u8> {
    let texts =
        [field(1, name.as_bytes()), field(2, b""), field(3, b""), field(4, b""), field(5, b"")].concat();
    field(1, &[texts, field(6, b""), vec![0x38, 0], field(8, b"")].concat())
}

#[test]
fn protobuf_encoding_matches_wire_format() {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": "v", "b": ""}});
    let entries = [field(1, b"b"), field(2, b"")].concat();
    let entries = [field(2, &entries), field(2, &[field(1, b"k"), field(2, b"v")].concat())].concat();
    let expected = envelope("v1", "ConfigMap", &[metadata("a"), entries].concat());
    assert_eq!(encode(&map).expect("it has a message"), expected);
    assert_eq!(decode(&expected).expect("it is well-formed"), map);

    // Negative integers take ten bytes, and unset pointer fields are omitted.
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "b"}, "value": -1});
    let value = [&[0x10][..], &[0xff; 9], &[1, 0x18, 0], &field(4, b"")].concat();
    let expected = envelope("scheduling.k8s.io/v1", "PriorityClass", &[metadata("b"), value].concat());
    assert_eq!(encode(&class).expect("it has a message"), expected);
    assert_eq!(decode(&expected).expect("it is well-formed"), class);
}

#[test]
fn protobuf_status_and_watch_event_are_framed() {
    let status =
        json!({"apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure", "code": 410});
    let list = field(1, &[field(1, b""), field(2, b""), field(3, b"")].concat());
    let texts = [field(2, b"Failure"), field(3, b""), field(4, b""), vec![0x30, 0x9a, 3]].concat();
    let bytes = encode(&status).expect("it has a message");
    assert_eq!(bytes, envelope("v1", "Status", &[list, texts].concat()));
    let event = encode_watch_event("ERROR", &bytes);
    let inner = [field(1, b"ERROR"), field(2, &field(1, &bytes))].concat();
    assert_eq!(event, [&u32::try_from(inner.len()).expect("short").to_be_bytes(), &inner[..]].concat());
}

#[test]
fn protobuf_streamed_list_matches_whole_list_encoding() {
    let item = |name: &str| json!({"metadata": {"name": name}, "data": {"a": "x".repeat(200)}});
    let items = [item("a"), item("b")];
    let mut list = json!({"apiVersion": "v1", "kind": "ConfigMapList", "metadata": {"resourceVersion": "7"}});
    let by_item = ProtobufListEncoder::new(&list).expect("it has a message");
    let parts: Vec<u8> = items
        .iter()
        .flat_map(|object| by_item.item.encode(object.to_string().as_bytes()).expect("it is JSON"))
        .collect();
    let head = by_item.encode_head(&list, parts.len() as u64);
    list["items"] = json!(items);
    assert_eq!(
        [&head, &parts[..], ProtobufListEncoder::TAIL].concat(),
        encode(&list).expect("it has a message")
    );
}

#[test]
fn protobuf_round_trips_crd_schema_unions() {
    let schema = |schema: Value| {
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "a"},
            "spec": {
                "group": "", "names": {"plural": "", "kind": ""}, "scope": "", "versions": [version],
            },
            "status": {"conditions": [], "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": []},
        })
    };
    for given in [
        json!({"additionalProperties": true, "items": {"type": "string"}}),
        json!({"additionalProperties": false, "items": [{"type": "string"}, {}]}),
        json!({"additionalProperties": {}, "dependencies": {"a": ["b"], "c": {"type": "object"}}}),
        json!({"default": {"a": 1.5}, "enum": [null, "a", 3], "maximum": 5, "x-kubernetes-int-or-string": true}),
    ] {
        let bytes = encode(&schema(given.clone())).expect("it has a message");
        let read = decode(&bytes).expect("it is well-formed");
        assert_eq!(read["spec"]["versions"][0]["schema"]["openAPIV3Schema"], given);
    }
}

#[test]
fn protobuf_decodes_to_same_json_as_client_sends() {
    // `replicas` is explicitly 0, while `minReadySeconds` is merely unset and `generateName` is empty.
    let spec = field(2, &[0x08, 0x00, 0x28, 0x00]);
    let body = envelope("apps/v1", "Deployment", &[metadata("a"), spec].concat());
    let expected = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": {"replicas": 0},
    });
    assert_eq!(decode(&body).expect("it is well-formed"), expected);
    let options = envelope("policy/v1", "DeleteOptions", &[0x08, 0]);
    assert_eq!(decode(&options).expect("it is well-formed")["gracePeriodSeconds"], 0);
}

#[test]
fn protobuf_rejects_malformed_bodies_and_unknown_kinds() {
    for body in [
        b"".as_slice(),
        b"k8s\0\xff",
        b"{}",
        &envelope("v1", "Nothing", b""),
        &envelope("example.com/v1", "Pod", b""),
        &envelope("v1", "PodSpec", b""),
        &envelope("v1", "Pod", b"\x0a\x7f"),
    ] {
        assert!(decode(body).is_err(), "{body:?}");
    }
    assert!(encode(&json!({"apiVersion": "example.com/v1", "kind": "Pod"})).is_none());
}

fn managed_config_map(entries: &Value) -> Vec<u8> {
    let metadata = json!({"name": "a", "labels": {"b": "c"}, "managedFields": entries});
    encode(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"k": "v"}}))
        .unwrap()
}

fn managed_fields_entries() -> Value {
    let time = "2026-01-02T03:04:05Z";
    let fields = json!({"f:data": {".": {}, "f:k": {}}});
    json!([
        {"apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields, "manager": "a", "time": time},
        {"fieldsV1": {}, "operation": "Update", "subresource": "status"},
    ])
}

#[test]
fn protobuf_managed_fields_are_split_off_as_stored_text() {
    let entries = managed_fields_entries();
    let (_, text) = decode_splitting_managed_fields(&managed_config_map(&entries)).unwrap();
    assert_eq!(text.get(), entries.to_string());
    for unusual in [json!([]), json!([{}]), json!([{"fieldsV1": 1}]), json!(vec![&entries[1]; 65])] {
        assert!(decode_splitting_managed_fields(&managed_config_map(&unusual)).is_none(), "{unusual}");
    }
}

proptest! {
    #[test]
    fn protobuf_split_managed_fields_match_general_decoder(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut body = managed_config_map(&managed_fields_entries());
        *at.get_mut(&mut body) = byte;
        if let Some((mut object, text)) = decode_splitting_managed_fields(&body) {
            object["metadata"]["managedFields"] = serde_json::from_str(text.get()).unwrap();
            prop_assert_eq!(Ok(object), decode(&body));
        }
    }

    #[test]
    fn protobuf_decode_never_panics_on_arbitrary_bytes(raw in proptest::collection::vec(any::<u8>(), 0..120)) {
        let _ = decode(&envelope("v1", "Pod", &raw));
    }
}
