//! Encodes long protobuf lists one item at a time.
#![expect(missing_docs, reason = "internal")]

use serde_json::{Map, Value};

use super::item::ProtobufItemEncoder;
use super::table::{self, MessageDescriptor, ProtobufFieldType};
use super::wire::ReverseWriter;
use super::{envelope, write};

/// The field number of `items` in a list message.
const ITEMS: u32 = 2;

/// A streaming encoder for protobuf lists. The length prefix comes first, so the caller must sum the item
/// sizes beforehand.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct ProtobufListEncoder {
    list_message: &'static MessageDescriptor,
    pub item: ProtobufItemEncoder,
}

impl ProtobufListEncoder {
    /// The encoded bytes that follow the last item of a protobuf list.
    pub const TAIL: &'static [u8] = envelope::SUFFIX;

    /// Creates an encoder for a list with the non-item fields `fields`. Returns `None` if its kind has no
    /// protobuf message.
    pub fn new(fields: &Value) -> Option<Self> {
        let (version, kind) = envelope::type_meta(fields.as_object()?);
        let list_message = table::message_for_kind(version, kind)?;
        let ProtobufFieldType::List(item) = &list_message.field(ITEMS)?.ty else { return None };
        let ProtobufFieldType::Message(item) = **item else { return None };
        Some(Self { list_message, item: ProtobufItemEncoder(item) })
    }

    /// Encodes the bytes that precede the items, whose combined size is `items` bytes.
    pub fn encode_head(self, fields: &Value, items: u64) -> Vec<u8> {
        let empty = Map::new();
        let fields = fields.as_object().unwrap_or(&empty);
        let (version, kind) = envelope::type_meta(fields);

        let mut out = ReverseWriter::default();
        out.nested_with_extra_len(envelope::OBJECT_FIELD, items, |out| {
            write::encode_message(out, self.list_message, fields);
        });
        out.raw(&envelope::prefix(version, kind));
        out.finish()
    }
}
