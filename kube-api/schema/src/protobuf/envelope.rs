//! The Kubernetes protobuf envelope: a four-byte magic prefix, and a `runtime.Unknown` message that carries
//! the object's type.

use serde_json::{Map, Value};

use super::table::MessageDescriptor;
use super::wire::{ReverseWriter, WireBuffer, WireReader, WireValue, delimited_length};
use super::{read, table, write};

pub(super) const MAGIC: &[u8] = b"k8s\0";
/// The maximum nesting depth of messages.
pub(super) const MAX_DEPTH: usize = 128;
/// The number of the envelope's field that holds the `TypeMeta`.
const TYPE_META_FIELD: u32 = 1;
/// The number of the envelope's field that holds the object.
pub(super) const OBJECT_FIELD: u32 = 2;
/// The field numbers within `TypeMeta`.
const API_VERSION_FIELD: u32 = 1;
const KIND_FIELD: u32 = 2;
/// The envelope fields that follow the object: `contentEncoding` and `contentType`, both always empty.
pub(super) const SUFFIX: &[u8] = &[0x1a, 0, 0x22, 0];

/// The reason why a protobuf object cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtobufError {
    /// The body does not start with the magic prefix.
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    MissingMagic,
    /// The envelope or the object is malformed.
    #[error("the protobuf body is malformed")]
    Malformed,
    /// The envelope names a kind that has no protobuf message.
    #[error("no kind {kind:?} is registered for version {version:?}")]
    UnknownKind {
        /// The object's `apiVersion`.
        version: String,
        /// The object's `kind`.
        kind: String,
    },
}

/// Encodes an object with its envelope. Returns `None` if its kind has no protobuf message.
pub fn encode(object: &Value) -> Option<Vec<u8>> {
    let map = object.as_object()?;
    let (version, kind) = type_meta(map);
    let message = table::message_for_kind(version, kind)?;

    let mut out = ReverseWriter::default();
    out.raw(SUFFIX);
    out.nested(OBJECT_FIELD, |out| write::encode_message(out, message, map));
    out.raw(&prefix(version, kind));
    Some(out.finish())
}

/// Returns an object's `apiVersion` and `kind`, each empty if it is missing.
pub(super) fn type_meta(object: &Map<String, Value>) -> (&str, &str) {
    let version = object.get("apiVersion").and_then(Value::as_str).unwrap_or_default();
    let kind = object.get("kind").and_then(Value::as_str).unwrap_or_default();
    (version, kind)
}

/// Encodes the parts that precede the object: the magic prefix and the `TypeMeta`.
pub(super) fn prefix(version: &str, kind: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(MAGIC);
    out.put_header(TYPE_META_FIELD, delimited_length(version.len()) + delimited_length(kind.len()));
    out.put_bytes(API_VERSION_FIELD, version.as_bytes());
    out.put_bytes(KIND_FIELD, kind.as_bytes());
    out
}

/// Decodes an enveloped protobuf object into JSON.
///
/// # Errors
/// Fails if the body is malformed or its kind is unknown.
pub fn decode(body: &[u8]) -> Result<Value, ProtobufError> {
    decode_as(body, |version, _| version)
}

/// Maps an object's API version and kind to the API version whose protobuf message is used to decode the object.
pub type ApiVersionAliasFn = for<'v> fn(&'v str, &str) -> &'v str;

/// Like [`decode`], but decodes the object as the API version that `alias` returns.
///
/// # Errors
/// Fails if the body is malformed or its kind is unknown.
pub fn decode_as(body: &[u8], alias: ApiVersionAliasFn) -> Result<Value, ProtobufError> {
    let envelope = body.strip_prefix(MAGIC).ok_or(ProtobufError::MissingMagic)?;
    let ProtobufEnvelope { version, kind, raw } = parse_envelope(envelope).ok_or(ProtobufError::Malformed)?;
    let version = alias(version, kind);
    let Some(message) = message_to_decode(version, kind) else {
        return Err(ProtobufError::UnknownKind { version: version.to_owned(), kind: kind.to_owned() });
    };

    let mut map = Map::new();
    read::decode_message(raw, message, &mut map, MAX_DEPTH).ok_or(ProtobufError::Malformed)?;

    // Only the envelope carries the type, not the message.
    map.insert("apiVersion".to_owned(), version.into());
    map.insert("kind".to_owned(), kind.into());
    Ok(Value::Object(map))
}

fn message_to_decode(version: &str, kind: &str) -> Option<&'static MessageDescriptor> {
    match table::message_for_kind(version, kind) {
        None if kind == "DeleteOptions" => table::delete_options(),
        message => message,
    }
}

#[derive(Default)]
pub(super) struct ProtobufEnvelope<'b> {
    pub(super) version: &'b str,
    pub(super) kind: &'b str,
    /// The encoded object.
    pub(super) raw: &'b [u8],
}

/// Parses what follows the magic prefix. Returns `None` if it is malformed.
pub(super) fn parse_envelope(bytes: &[u8]) -> Option<ProtobufEnvelope<'_>> {
    let mut envelope = ProtobufEnvelope::default();
    for field in WireReader(bytes) {
        match field? {
            (TYPE_META_FIELD, WireValue::Bytes(type_meta)) => read_type_meta(type_meta, &mut envelope)?,
            (OBJECT_FIELD, WireValue::Bytes(object)) => envelope.raw = object,
            _ => {}
        }
    }
    Some(envelope)
}

fn read_type_meta<'b>(bytes: &'b [u8], envelope: &mut ProtobufEnvelope<'b>) -> Option<()> {
    for field in WireReader(bytes) {
        match field? {
            (API_VERSION_FIELD, WireValue::Bytes(text)) => envelope.version = str::from_utf8(text).ok()?,
            (KIND_FIELD, WireValue::Bytes(text)) => envelope.kind = str::from_utf8(text).ok()?,
            _ => {}
        }
    }
    Some(())
}
