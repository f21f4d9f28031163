//! Decodes an object without parsing its `managedFields`, which most clients send back unchanged.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use super::envelope::{MAGIC, MAX_DEPTH, ProtobufEnvelope, parse_envelope};
use super::read::decode_message;
use super::special::read_wrapped_bytes;
use super::table::{self, MessageDescriptor, ProtobufFieldType};
use super::wire::{WireReader, WireValue};

/// The field numbers of `metadata`, `metadata.managedFields` and an entry's `fieldsV1`.
const METADATA: u32 = 1;
const MANAGED_FIELDS: u32 = 17;
const FIELDS_V1: u32 = 7;
/// An object with more entries goes to the general decoder, which charges them to the memory budget.
const MAX_ENTRIES: usize = 64;

#[derive(Serialize)]
#[serde(untagged)]
enum EntryMember<'b> {
    Decoded(Value),
    Raw(&'b RawValue),
}

/// Decodes an enveloped object, and returns its `managedFields` separately as JSON text. Returns `None` if it has
/// none, is malformed, or has its fields in an unusual order; [`decode`](super::decode) handles those.
pub(crate) fn decode_splitting_managed_fields(body: &[u8]) -> Option<(Value, Box<RawValue>)> {
    let ProtobufEnvelope { version, kind, raw } = parse_envelope(body.strip_prefix(MAGIC)?)?;
    let message = table::message_for_kind(version, kind)?;

    // In the order of field numbers, `metadata` starts the object, and `managedFields` ends `metadata`.
    let mut rest = WireReader(raw);
    let (METADATA, WireValue::Bytes(metadata)) = rest.next()?? else { return None };
    let meta_message = field_message(message, METADATA).filter(|message| message.name() == "ObjectMeta")?;
    let (metadata, entries) = split_before(metadata, MANAGED_FIELDS)?;
    let managed_fields = entries_to_json(entries, field_message(meta_message, MANAGED_FIELDS)?)?;

    let mut object = decode_map(rest.0, message)?;
    let metadata = decode_map(metadata, meta_message)?;
    let duplicate = object.insert("metadata".to_owned(), metadata.into());
    if duplicate.is_some() {
        return None;
    }

    object.insert("apiVersion".to_owned(), version.into());
    object.insert("kind".to_owned(), kind.into());
    Some((object.into(), managed_fields))
}

fn entries_to_json(entries: &[u8], message: &MessageDescriptor) -> Option<Box<RawValue>> {
    let mut decoded = Vec::new();
    for field in WireReader(entries) {
        let (MANAGED_FIELDS, WireValue::Bytes(entry)) = field? else { return None };
        if decoded.len() == MAX_ENTRIES {
            return None;
        }
        decoded.push(decode_entry(entry, message)?);
    }
    to_raw_value(&decoded).ok()
}

/// Decodes an entry except for its `fieldsV1`, which is JSON text in protobuf too.
fn decode_entry<'b>(
    entry: &'b [u8],
    message: &MessageDescriptor,
) -> Option<BTreeMap<String, EntryMember<'b>>> {
    let (before, rest) = split_before(entry, FIELDS_V1)?;
    let mut after = WireReader(rest);
    let (_, WireValue::Bytes(fields)) = after.next()?? else { return None };
    let fields = read_wrapped_bytes(fields).filter(|json| json.starts_with(b"{"))?;

    let others = decode_map(&[before, after.0].concat(), message)?;
    let mut members: BTreeMap<_, _> =
        others.into_iter().map(|(name, value)| (name, EntryMember::Decoded(value))).collect();

    let fields = EntryMember::Raw(serde_json::from_slice(fields).ok()?);
    let duplicate = members.insert("fieldsV1".to_owned(), fields);
    if duplicate.is_some() {
        return None;
    }
    Some(members)
}

fn decode_map(bytes: &[u8], message: &MessageDescriptor) -> Option<Map<String, Value>> {
    let mut map = Map::new();
    decode_message(bytes, message, &mut map, MAX_DEPTH - 1)?;
    Some(map)
}

/// Splits a message before the first field with this number.
fn split_before(message: &[u8], number: u32) -> Option<(&[u8], &[u8])> {
    let mut reader = WireReader(message);
    loop {
        let offset = message.len() - reader.0.len();
        let (found, _) = reader.next()??;
        if found == number {
            return message.split_at_checked(offset);
        }
    }
}

/// Returns the message type of a field, or of its elements.
fn field_message(message: &MessageDescriptor, number: u32) -> Option<&'static MessageDescriptor> {
    let ty = match &message.field(number)?.ty {
        ProtobufFieldType::List(item) => item,
        ty => ty,
    };
    if let ProtobufFieldType::Message(message) = ty { Some(message) } else { None }
}
