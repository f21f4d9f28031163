//! What lies around a message: four bytes by which it is known, and which kind it is.

use serde_json::{Map, Value};

use super::wire::{Backwards, Reader, Wire};
use super::{read, table, write};

pub(super) const MAGIC: &[u8] = b"k8s\0";
const NO_MESSAGE: &str =
    "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]";
/// The deepest nesting.
const MAX_DEPTH: usize = 128;

/// An object as a client reads it; `None` if its kind has no message.
pub fn encode(object: &Value) -> Option<Vec<u8>> {
    let map = object.as_object()?;
    let text = |key: &str| map.get(key).and_then(Value::as_str).unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    let message = table::kind(version, kind)?;
    let mut out = Backwards::default();
    finish(&mut out);
    out.nested(2, |out| write::message(out, message, map));
    begin(&mut out, version, kind);
    Some(out.finish())
}

/// What comes after the message: how it is packed, and its media type, of which neither is ever said.
pub(super) fn finish(out: &mut Backwards) {
    out.text(4, "");
    out.text(3, "");
}

/// What comes before it.
pub(super) fn begin(out: &mut Backwards, version: &str, kind: &str) {
    out.nested(1, |out| {
        out.text(2, kind);
        out.text(1, version);
    });
    out.raw(MAGIC);
}

/// A frame of a watch: what happened to an object, which is encoded already, after the length of both.
pub fn event(name: &str, object: &[u8]) -> Vec<u8> {
    let mut out = Backwards::default();
    out.nested(2, |out| out.bytes(1, object));
    out.text(1, name);
    let event = out.finish();
    let length = u32::try_from(event.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), event.as_slice()].concat()
}

/// Reads an object as it was sent.
///
/// # Errors
/// What is wrong with it.
pub fn decode(body: &[u8]) -> Result<Value, String> {
    decode_as(body, |version, _| version)
}

/// Says for an API version and a kind in which version its message is read.
pub type Alias = for<'v> fn(&'v str, &str) -> &'v str;

/// Reads an object, in the version that `alias` names for its own.
///
/// # Errors
/// What is wrong with it.
pub fn decode_as(body: &[u8], alias: Alias) -> Result<Value, String> {
    let envelope = body.strip_prefix(MAGIC).ok_or(NO_MESSAGE)?;
    let malformed = || "the protobuf body is malformed".to_owned();
    let Envelope { version, kind, raw } = open(envelope).ok_or_else(malformed)?;
    let version = alias(version, kind);
    let options = || (kind == "DeleteOptions").then(table::delete_options).flatten();
    let message = table::kind(version, kind)
        .or_else(options)
        .ok_or_else(|| format!("no kind {kind:?} is registered for version {version:?}"))?;
    let mut map = Map::new();
    read::message(raw, message, &mut map, MAX_DEPTH).ok_or_else(malformed)?;
    map.insert("apiVersion".to_owned(), version.into());
    map.insert("kind".to_owned(), kind.into());
    Ok(Value::Object(map))
}

#[derive(Default)]
pub(super) struct Envelope<'b> {
    pub(super) version: &'b str,
    pub(super) kind: &'b str,
    pub(super) raw: &'b [u8],
}

pub(super) fn open(bytes: &[u8]) -> Option<Envelope<'_>> {
    let mut found = Envelope::default();
    for field in Reader(bytes) {
        match field? {
            (1, Wire::Bytes(names)) => {
                for field in Reader(names) {
                    match field? {
                        (1, Wire::Bytes(text)) => found.version = std::str::from_utf8(text).ok()?,
                        (2, Wire::Bytes(text)) => found.kind = std::str::from_utf8(text).ok()?,
                        _ => {}
                    }
                }
            }
            (2, Wire::Bytes(bytes)) => found.raw = bytes,
            _ => {}
        }
    }
    Some(found)
}
