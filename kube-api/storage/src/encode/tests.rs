use http::StatusCode;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt;
use kube_api_schema::decode::{MediaType, decode};
use serde_json::{Value, json};

use super::*;
use kube_api_http::body::Body;

async fn bytes(body: Body) -> Vec<u8> {
    body.collect().await.unwrap().to_bytes().to_vec()
}

fn response(value: &Value) -> http::Response<Body> {
    let response =
        http::Response::builder().status(StatusCode::CREATED).header(CONTENT_TYPE, "application/json");
    response.body(value.to_string().into()).unwrap()
}

#[tokio::test]
async fn response_round_trips_in_yaml_protobuf_and_cbor() {
    let object = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"b": "yes", "c": "1"}},
        "data": {"text": "one\n\n  two: [\nthree\n", "empty": "", "number": "0x10"},
    });
    let formats = [
        (ResponseFormat::Yaml, MediaType::Yaml),
        (ResponseFormat::Protobuf, MediaType::Protobuf),
        (ResponseFormat::Cbor, MediaType::Cbor),
    ];
    for (format, media) in formats {
        let encoded = encode_response(format, response(&object));
        assert_eq!(encoded.headers()[CONTENT_TYPE], format.media_type());
        assert_eq!(encoded.status(), StatusCode::CREATED);
        assert_eq!(decode(&bytes(encoded.into_body()).await, media).unwrap().value, object, "{format:?}");
    }
}

#[tokio::test]
async fn response_without_protobuf_message_stays_json() {
    let object = json!({"apiVersion": "example.com/v1", "kind": "Thing"});
    let encoded = encode_response(ResponseFormat::Protobuf, response(&object));
    assert_eq!(encoded.headers()[CONTENT_TYPE], "application/json");
    assert_eq!(bytes(encoded.into_body()).await, object.to_string().into_bytes());
}
