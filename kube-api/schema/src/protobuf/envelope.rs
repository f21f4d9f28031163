//! The Kubernetes protobuf envelope: a four-byte magic prefix, and a `runtime.Unknown` message that carries
//! the object's type.

use serde_json::{Map, Value};

use super::wire::{ReverseWriter, WireReader, WireValue};
use super::{read, table, write};

pub(super) const MAGIC: &[u8] = b"k8s\0";
const MISSING_MAGIC: &str =
    "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]";
/// The maximum nesting depth of messages.
const MAX_DEPTH: usize = 128;

/// Encodes an object with its envelope. Returns `None` if its kind has no protobuf message.
pub fn encode(object: &Value) -> Option<Vec<u8>> {
    let map = object.as_object()?;
    let text = |key: &str| map.get(key).and_then(Value::as_str).unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    let message = table::message_for_kind(version, kind)?;
    let mut out = ReverseWriter::default();
    write_suffix(&mut out);
    out.nested(2, |out| write::encode_message(out, message, map));
    write_prefix(&mut out, version, kind);
    Some(out.finish())
}

/// Writes the envelope fields that follow the object: `contentEncoding` and `contentType`, both always empty.
pub(super) fn write_suffix(out: &mut ReverseWriter) {
    out.string(4, "");
    out.string(3, "");
}

/// Writes the parts that precede the object: the magic prefix and the `TypeMeta`.
pub(super) fn write_prefix(out: &mut ReverseWriter, version: &str, kind: &str) {
    out.nested(1, |out| {
        out.string(2, kind);
        out.string(1, version);
    });
    out.raw(MAGIC);
}

/// Encodes a length-prefixed watch frame from an event type and an already encoded object.
pub fn encode_watch_event(name: &str, object: &[u8]) -> Vec<u8> {
    let mut out = ReverseWriter::default();
    out.nested(2, |out| out.bytes(1, object));
    out.string(1, name);
    let event = out.finish();
    let length = u32::try_from(event.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), event.as_slice()].concat()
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
