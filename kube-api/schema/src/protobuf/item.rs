//! Encodes objects from their JSON text, for responses, lists and watches.
#![expect(missing_docs, reason = "internal")]

use serde_json::Map;

use super::envelope::{self, OBJECT_FIELD, SUFFIX};
use super::special::WRAPPED_FIELD;
use super::table::{self, MessageDescriptor};
use super::transcode::{JsonScanner, transcode};
use super::wire::{ReverseWriter, WireBuffer, delimited_length};
use super::write;
use crate::list_item::ChunkedListItem;
use crate::nesting;

/// The field numbers of a `WatchEvent`.
const EVENT_TYPE_FIELD: u32 = 1;
const EVENT_OBJECT_FIELD: u32 = 2;

/// Encodes objects of one kind as *items*: the message with a tag and a length prefix. The `items` of a list and
/// the object in an envelope have the same field number, so an item serves as either.
#[derive(Clone, Copy)]
pub struct ProtobufItemEncoder(pub(super) &'static MessageDescriptor);

impl ProtobufItemEncoder {
    /// Encodes one object. Returns `None` if its JSON is malformed. An encoder for `PartialObjectMetadata`
    /// accepts an object of any kind.
    pub fn encode(self, json: &[u8]) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(json.len());
        if transcode(&mut out, OBJECT_FIELD, self.0, json).is_some() {
            return Some(out);
        }

        // The transcoder also gives up on JSON that is valid but unusual.
        self.parse_and_encode(json)
    }

    pub(super) fn parse_and_encode(self, json: &[u8]) -> Option<Vec<u8>> {
        let object = nesting::parse(json).ok()?;
        let empty = Map::new();
        let mut out = ReverseWriter::default();
        out.nested(OBJECT_FIELD, |out| {
            write::encode_message(out, self.0, object.as_object().unwrap_or(&empty))
        });
        Some(out.finish())
    }
}

impl std::fmt::Debug for ProtobufItemEncoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ProtobufItemEncoder").field(&self.0.name()).finish()
    }
}

/// Frames the items of one kind as watch events.
#[derive(Debug)]
pub struct ProtobufEventEncoder {
    pub item: ProtobufItemEncoder,
    envelope_prefix: Vec<u8>,
}

impl ProtobufEventEncoder {
    /// Returns `None` if the kind has no protobuf message.
    pub fn new(api_version: &str, kind: &str) -> Option<Self> {
        let item = ProtobufItemEncoder(table::message_for_kind(api_version, kind)?);
        Some(Self { item, envelope_prefix: envelope::prefix(api_version, kind) })
    }

    /// Encodes a length-prefixed watch frame from an event type and an item.
    pub fn encode(&self, name: &str, item: &impl ChunkedListItem) -> Vec<u8> {
        let length = self.envelope_prefix.len() + item.length() + SUFFIX.len();
        let mut out = start_watch_event(name, length);
        out.extend_from_slice(&self.envelope_prefix);
        item.write(&mut out);
        out.extend_from_slice(SUFFIX);
        out
    }
}

/// Encodes a length-prefixed watch frame from an event type and an object with its envelope.
pub fn encode_watch_event(name: &str, object: &[u8]) -> Vec<u8> {
    let mut out = start_watch_event(name, object.len());
    out.extend_from_slice(object);
    out
}

/// Returns the part of a watch frame that precedes an object of this length, with capacity for the object.
fn start_watch_event(name: &str, object_length: usize) -> Vec<u8> {
    let length = delimited_length(name.len()) + delimited_length(delimited_length(object_length));
    let mut out = Vec::with_capacity(size_of::<u32>() + length);
    out.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());

    // A `WatchEvent` has a type and a `RawExtension`, whose only field holds the object.
    out.put_bytes(EVENT_TYPE_FIELD, name.as_bytes());
    out.put_header(EVENT_OBJECT_FIELD, delimited_length(object_length));
    out.put_header(WRAPPED_FIELD, object_length);
    out
}

/// Whether a stored object is a Secret. Caches that outlive an object must hold no part of one. That includes its
/// metadata, where `kubectl apply` leaves a copy of the data.
pub fn is_stored_secret(json: &[u8]) -> bool {
    json.starts_with(br#"{"kind":"Secret","#)
}

/// Encodes a stored object's JSON with its envelope, faster than parsing it for [`encode`](super::encode).
/// Returns `None` for other documents, which do not start with `kind` and `apiVersion`.
pub fn encode_stored(json: &[u8]) -> Option<Vec<u8>> {
    let mut head = JsonScanner::new(json);
    head.literal(b"{\"kind\":")?;
    let kind = head.string()?;
    head.literal(b",\"apiVersion\":")?;
    let version = head.string()?;

    let version = std::str::from_utf8(&version).ok()?;
    let kind = std::str::from_utf8(&kind).ok()?;
    let message = table::message_for_kind(version, kind)?;

    let mut out = envelope::prefix(version, kind);
    out.reserve(json.len());
    transcode(&mut out, OBJECT_FIELD, message, json)?;
    out.extend_from_slice(SUFFIX);
    Some(out)
}
