//! The Kubernetes protobuf envelope: a four-byte magic prefix, and a `runtime.Unknown` message that carries
//! the object's type.

use serde_json::{Map, Value};

use super::wire::{ReverseWriter, WireBuffer, WireReader, WireValue, delimited_length};
use super::{read, table, write};

pub(super) const MAGIC: &[u8] = b"k8s\0";
const MISSING_MAGIC: &str =
    "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]";
/// The maximum nesting depth of messages.
pub(super) const MAX_DEPTH: usize = 128;
/// The number of the envelope's field that holds the object.
pub(super) const OBJECT_FIELD: u32 = 2;
/// The envelope fields that follow the object: `contentEncoding` and `contentType`, both always empty.
pub(super) const SUFFIX: &[u8] = &[0x1a, 0, 0x22, 0];

/// Encodes an object with its envelope. Returns `None` if its kind has no protobuf message.
pub fn encode(object: &Value) -> Option<Vec<u8>> {
    let map = object.as_object()?;
    let text = |key: &str| map.get(key).and_then(Value::as_str).unwrap_or_default();
    let version = text("apiVersion");
    let kind = text("kind");
    let message = table::message_for_kind(version, kind)?;
    let mut out = ReverseWriter::default();
    out.raw(SUFFIX);
    out.nested(OBJECT_FIELD, |out| write::encode_message(out, message, map));
    out.raw(&prefix(version, kind));
    Some(out.finish())
}

/// Encodes the parts that precede the object: the magic prefix and the `TypeMeta`.
pub(super) fn prefix(version: &str, kind: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(MAGIC);
    out.put_header(1, delimited_length(version.len()) + delimited_length(kind.len()));
    out.put_bytes(1, version.as_bytes());
    out.put_bytes(2, kind.as_bytes());
    out
}

/// Decodes an enveloped protobuf object into JSON.
///
/// # Errors
/// Returns a message if the body is malformed or its kind is unknown.
pub fn decode(body: &[u8]) -> Result<Value, String> {
    decode_as(body, |version, _| version)
}

/// Maps an object's API version and kind to the API version whose protobuf message is used to decode the object.
pub type ApiVersionAliasFn = for<'v> fn(&'v str, &str) -> &'v str;

/// Like [`decode`], but decodes the object as the API version that `alias` returns.
///
/// # Errors
/// Returns a message if the body is malformed or its kind is unknown.
pub fn decode_as(body: &[u8], alias: ApiVersionAliasFn) -> Result<Value, String> {
    let envelope = body.strip_prefix(MAGIC).ok_or(MISSING_MAGIC)?;
    let malformed = || "the protobuf body is malformed".to_owned();
    let ProtobufEnvelope { version, kind, raw } = parse_envelope(envelope).ok_or_else(malformed)?;
    let version = alias(version, kind);
    let options = || (kind == "DeleteOptions").then(table::delete_options).flatten();
    let message = table::message_for_kind(version, kind)
        .or_else(options)
        .ok_or_else(|| format!("no kind {kind:?} is registered for version {version:?}"))?;
    let mut map = Map::new();
    read::decode_message(raw, message, &mut map, MAX_DEPTH).ok_or_else(malformed)?;
    map.insert("apiVersion".to_owned(), version.into());
    map.insert("kind".to_owned(), kind.into());
    Ok(Value::Object(map))
}

#[derive(Default)]
pub(super) struct ProtobufEnvelope<'b> {
    pub(super) version: &'b str,
    pub(super) kind: &'b str,
    pub(super) raw: &'b [u8],
}

pub(super) fn parse_envelope(bytes: &[u8]) -> Option<ProtobufEnvelope<'_>> {
    let mut envelope = ProtobufEnvelope::default();
    for field in WireReader(bytes) {
        match field? {
            (1, WireValue::Bytes(type_meta)) => {
                for field in WireReader(type_meta) {
                    match field? {
                        (1, WireValue::Bytes(text)) => envelope.version = std::str::from_utf8(text).ok()?,
                        (2, WireValue::Bytes(text)) => envelope.kind = std::str::from_utf8(text).ok()?,
                        _ => {}
                    }
                }
            }
            (2, WireValue::Bytes(bytes)) => envelope.raw = bytes,
            _ => {}
        }
    }
    Some(envelope)
}
