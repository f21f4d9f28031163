//! The protobuf, CBOR and YAML encodings.

use std::io::Read;

use futures::StreamExt;
use http::{Method, Request};
use http_body_util::{BodyExt, BodyStream, Full};
use kube_api::Config;
use kube_api_schema::decode::{MediaType, decode};
use serde_json::{Value, json};

use crate::custom::{CRDS, WIDGETS, definition, server_with_widget_crd, widget};
use crate::raw::{AdminFixture, TestResponse, admin, collect};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const METADATA: &str = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

async fn get(admin: &AdminFixture, target: &str, accept: &str) -> TestResponse {
    let request = Request::builder().uri(target).header("accept", accept);
    let response = admin.send(request.body(Full::default()).unwrap()).await;
    let size = http_body::Body::size_hint(response.body()).exact();
    let response_data = collect(response).await;
    assert!(size.is_none_or(|size| size == response_data.bytes.len() as u64), "{target} {accept}");
    response_data
}

/// Asserts a response's content type and decodes its body.
#[track_caller]
fn decode_response(response_data: &TestResponse, media_type: &str) -> Value {
    assert_eq!(response_data.headers["content-type"], media_type, "{response_data:?}");
    decode(&response_data.bytes, MediaType::from_content_type(media_type).unwrap()).unwrap().value
}

/// Normalizes a list for comparison: protobuf omits the `kind` and `apiVersion` of items, and an empty `items`.
fn without_kinds(mut list: Value) -> Value {
    if let Some(fields) = list.as_object_mut().filter(|fields| fields.get("items") == Some(&json!([]))) {
        fields.remove("items");
    }
    for item in list["items"].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        item.retain(|key, _| !["apiVersion", "kind"].contains(&key.as_str()));
    }
    list
}

async fn create_config_maps(admin: &AdminFixture, many: usize) {
    for number in 0..many {
        let data = json!({"number": number.to_string(), "text": "line\nline ".repeat(number * 20)});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("map-{number}")}, "data": data});
        admin.post(MAPS, map).await.ok();
    }
}

/// Covers aggregated discovery for clients that do not use JSON.
#[tokio::test]
async fn aggregated_discovery_is_identical_in_every_format() {
    let admin = AdminFixture::with_config(Config { cbor: true, ..Config::default() }).await;
    let whole = ";g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    for path in ["/api", "/apis"] {
        let json = decode_response(
            &get(&admin, path, &format!("application/json{whole}")).await,
            &format!("application/json{whole}"),
        );
        assert_eq!(json["kind"], "APIGroupDiscoveryList");
        for media_type in [PROTOBUF, "application/cbor", "application/yaml"] {
            let accept = format!("{media_type}{whole}");
            let response_data = get(&admin, path, &format!("{accept},application/json")).await;
            let found = decode_response(&response_data, &accept);
            assert_eq!(without_kinds(found), without_kinds(json.clone()), "{path} {media_type}");
        }
    }
}

#[tokio::test]
async fn get_and_list_are_identical_in_every_format() {
    let admin = admin().await;
    create_config_maps(&admin, 100).await;
    let version = admin.get(MAPS).await.ok()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let page = format!("{MAPS}?limit=30&resourceVersion={version}&resourceVersionMatch=Exact");
    let targets = [
        MAPS,
        &page,
        "/api/v1/namespaces/default/secrets",
        "/api/v1/namespaces/default",
        "/apis/apps",
        "/api/v1/nodes/none",
    ];
    for target in targets {
        let plain = without_kinds(admin.get(target).await.json());
        for format in [PROTOBUF, "application/yaml"] {
            let response_data = get(&admin, target, format).await;
            assert_eq!(without_kinds(decode_response(&response_data, format)), plain, "{target} {format}");
        }
        if target.starts_with(MAPS) {
            let plain = get(&admin, target, &format!("application/json{METADATA}")).await.ok();
            let metadata = get(&admin, target, &format!("{PROTOBUF}{METADATA}")).await;
            assert_eq!(without_kinds(decode_response(&metadata, PROTOBUF)), without_kinds(plain));
        }
    }
}

#[tokio::test]
async fn list_items_of_builtin_kinds_omit_their_kind() {
    let config = Config { cbor: true, ..Config::default() };
    let admin = AdminFixture::with_config(config).await;
    create_config_maps(&admin, 3).await;
    let large = json!({"metadata": {"name": "map-3"}, "data": {"text": "x".repeat(20_000)}});
    admin.post(MAPS, large).await.ok();
    admin.post(CRDS, definition()).await.ok();
    let widget = admin.post(WIDGETS, widget("a", json!({"color": "red"}))).await.ok();
    let mut maps = Vec::new();
    for number in 0..4 {
        maps.push(admin.get(&format!("{MAPS}/map-{number}")).await.ok());
    }
    assert_eq!(maps[0]["kind"], "ConfigMap");
    let maps = without_kinds(json!({"items": maps}));
    for format in ["application/json", "application/yaml", "application/cbor"] {
        let list = async |target: &str| decode_response(&get(&admin, target, format).await, format);
        assert_eq!(
            list(&format!("{MAPS}?fieldSelector=metadata.name!=kube-root-ca.crt")).await["items"],
            maps["items"]
        );
        assert_eq!(list(WIDGETS).await["items"], json!([widget]), "{format}");
        let definitions = list(CRDS).await;
        assert!(definitions["items"][0]["spec"].is_object() && definitions["items"][0].get("kind").is_none());
    }
    let metadata = get(&admin, MAPS, &format!("application/json{METADATA}")).await.ok();
    assert_eq!(metadata["items"][0]["kind"], "PartialObjectMetadata");
}

#[tokio::test]
async fn large_protobuf_list_is_gzipped() {
    let admin = admin().await;
    create_config_maps(&admin, 60).await;
    let request = Request::builder().uri(MAPS).header("accept", PROTOBUF).header("accept-encoding", "gzip");
    let compressed = collect(admin.send(request.body(Full::default()).unwrap()).await).await;
    assert_eq!(
        (&compressed.headers["content-encoding"], &compressed.headers["content-type"]),
        (&"gzip".parse().unwrap(), &PROTOBUF.parse().unwrap())
    );
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(&compressed.bytes[..]).read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes, get(&admin, MAPS, PROTOBUF).await.bytes);
}

fn varint(bytes: &mut &[u8]) -> usize {
    let end = bytes.iter().position(|byte| byte & 0x80 == 0).unwrap();
    let (number, rest) = bytes.split_at(end + 1);
    *bytes = rest;
    number.iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f))
}

/// Consumes the next protobuf field, which must have this number, and returns its content.
fn read_field<'b>(bytes: &mut &'b [u8], number: usize) -> &'b [u8] {
    assert_eq!(varint(bytes), number << 3 | 2);
    let length = varint(bytes);
    let (content, rest) = bytes.split_at(length);
    *bytes = rest;
    content
}

/// Reads the events of a protobuf watch.
struct ProtobufWatch {
    body: BodyStream<kube_api::Body>,
    rest: Vec<u8>,
}

impl ProtobufWatch {
    async fn start(admin: &AdminFixture, accept: &str) -> Self {
        let request = Request::builder().uri(format!("{MAPS}?watch=true")).header("accept", accept);
        let response = admin.send(request.body(Full::default()).unwrap()).await;
        assert_eq!(response.headers()["content-type"], format!("{PROTOBUF};stream=watch"));
        Self { body: BodyStream::new(response.into_body()), rest: Vec::new() }
    }

    /// Returns the next event's type, object and raw frame.
    async fn next(&mut self) -> (String, Value, Vec<u8>) {
        loop {
            let length = self.rest.first_chunk().map(|length| 4 + u32::from_be_bytes(*length) as usize);
            if let Some(length) = length.filter(|length| *length <= self.rest.len()) {
                let frame: Vec<u8> = self.rest.drain(..length).collect();
                let mut event = &frame[4..];
                let name = String::from_utf8(read_field(&mut event, 1).to_vec()).unwrap();
                let object = read_field(&mut read_field(&mut event, 2), 1);
                return (name, decode(object, MediaType::Protobuf).unwrap().value, frame);
            }
            self.rest.extend(self.body.next().await.unwrap().unwrap().into_data().unwrap());
        }
    }
}

#[tokio::test]
async fn protobuf_watch_frames_are_length_prefixed_and_shared_by_watchers() {
    let admin = admin().await;
    create_config_maps(&admin, 1).await;
    let mut one = ProtobufWatch::start(&admin, PROTOBUF).await;
    let mut other = ProtobufWatch::start(&admin, PROTOBUF).await;
    let mut metadata =
        ProtobufWatch::start(&admin, &format!("{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1"))
            .await;
    let target = format!("{MAPS}/map-0");
    let expected = [
        ("ADDED", admin.get(&target).await.ok()),
        ("MODIFIED", admin.patch(&target, "merge-patch", json!({"data": {"number": null}})).await.ok()),
    ];
    for (name, object) in expected {
        let (event_type, read, frame) = one.next().await;
        assert_eq!((event_type.as_str(), &read), (name, &object));
        assert_eq!(other.next().await.2, frame);
        let (event_type, read, _) = metadata.next().await;
        assert_eq!((event_type.as_str(), &read["kind"]), (name, &json!("PartialObjectMetadata")));
        assert_eq!(read["metadata"], object["metadata"]);
    }
    admin.delete(&target).await.ok();
    assert_eq!(one.next().await.0, "DELETED");
}

#[tokio::test]
async fn protobuf_update_keeps_or_replaces_managed_fields() {
    let admin = admin().await;
    create_config_maps(&admin, 1).await;
    let target = format!("{MAPS}/map-0?fieldManager=editor");
    let put = async |map: &Value| {
        let body = kube_api_schema::protobuf::encode(map).unwrap();
        admin.call(Method::PUT, &target, PROTOBUF, body).await.ok()
    };
    let mut map = admin.get(&target).await.ok();
    assert_eq!(put(&map).await, map);
    map["metadata"]["managedFields"][0]["manager"] = "renamed".into();
    assert_eq!(put(&map).await["metadata"]["managedFields"], map["metadata"]["managedFields"]);
}

#[tokio::test]
async fn custom_resources_do_not_support_protobuf() {
    let admin = server_with_widget_crd().await;
    let created = admin.post(WIDGETS, widget("a", json!({"color": "red"}))).await.ok();
    let one = format!("{WIDGETS}/a");
    let refused = get(&admin, &one, PROTOBUF).await;
    let status = decode_response(&refused, PROTOBUF);
    assert_eq!((refused.code, &status["reason"]), (406, &json!("NotAcceptable")));
    assert!(
        status["message"]
            .as_str()
            .unwrap()
            .starts_with("only the following media types are accepted: application/json,")
    );
    assert_eq!(get(&admin, &one, &format!("{PROTOBUF},application/json")).await.ok(), created);
    let metadata = get(&admin, WIDGETS, &format!("{PROTOBUF}{METADATA}")).await;
    assert_eq!(decode_response(&metadata, PROTOBUF)["items"][0]["metadata"], created["metadata"]);
    let scale = get(&admin, &format!("{one}/scale"), PROTOBUF).await;
    assert_eq!(decode_response(&scale, PROTOBUF)["spec"]["replicas"], 1);
    let (code, reason, message) = admin.call(Method::POST, WIDGETS, PROTOBUF, "k8s\0").await.status();
    assert_eq!((code, reason.as_str()), (415, "UnsupportedMediaType"));
    assert!(
        message.ends_with("accepted media types include: application/json, application/yaml"),
        "{message}"
    );
    // `DeleteOptions` in protobuf work for every resource. Send a wrong UID precondition first, then empty options.
    let options = |content: &str| {
        let names = "\n\u{1f}\n\u{e}example.com/v1\u{12}\rDeleteOptions";
        format!("k8s\0{names}\u{12}{}{content}", char::from(u8::try_from(content.len()).unwrap()))
    };
    let delete = |body: String| admin.call(Method::DELETE, &one, PROTOBUF, body);
    assert_eq!(delete(options("\u{12}\u{3}\n\u{1}x")).await.code, 409);
    assert_eq!(delete(options("")).await.code, 200);
}

#[tokio::test]
async fn cbor_is_served_only_when_enabled() {
    const CBOR: &str = "application/cbor";
    let admin = admin().await;
    assert_eq!(get(&admin, MAPS, CBOR).await.code, 406);
    assert_eq!(admin.call(Method::POST, MAPS, CBOR, "\u{0}").await.code, 415);
    let admin = AdminFixture::with_config(Config { cbor: true, ..Config::default() }).await;
    admin.post(CRDS, definition()).await.ok();
    let mut body = Vec::new();
    ciborium::into_writer(&widget("a", json!({"color": "red"})), &mut body).unwrap();
    assert_eq!(admin.call(Method::POST, WIDGETS, CBOR, body).await.code, 201);
    for target in [WIDGETS, &format!("{WIDGETS}/a"), MAPS, "/api/v1/namespaces/default"] {
        let response_data = get(&admin, target, CBOR).await;
        assert!(response_data.bytes.starts_with(&[0xd9, 0xd9, 0xf7]));
        assert_eq!(decode_response(&response_data, CBOR), admin.get(target).await.ok(), "{target}");
    }
    let request = Request::builder().uri(format!("{WIDGETS}?watch=true")).header("accept", CBOR);
    let mut response = admin.send(request.body(Full::default()).unwrap()).await;
    assert_eq!(response.headers()["content-type"], "application/cbor-seq");
    let event = response.body_mut().frame().await.unwrap().unwrap().into_data().unwrap();
    let event = decode(&event, MediaType::Cbor).unwrap().value;
    assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!("ADDED"), &json!("a")));
}
