//! Finds fields that the served Kubernetes version lacks, such as those stored by a newer version.

use serde_json::Value;

use super::envelope::{ApiVersionAliasFn, MAGIC, ProtobufEnvelope, parse_envelope};
use super::table::{self, FieldPresence, MessageDescriptor, ProtobufFieldType};
use super::wire::{MAP_VALUE_FIELD, WireReader, WireValue};
use crate::Level;

/// The maximum depth to which an unknown field is searched for non-zero values.
const MAX_DEPTH: usize = 16;

/// Describes the first field of a [decodable](super::decode) protobuf object that the given Kubernetes
/// version lacks. Zero values are ignored, because Go writes them for unset fields.
pub fn unknown_field(level: Level, body: &[u8], alias: ApiVersionAliasFn) -> Option<String> {
    let ProtobufEnvelope { version, kind, raw } = parse_envelope(body.strip_prefix(MAGIC)?)?;
    find_in_message(level, raw, table::message_for_kind(alias(version, kind), kind)?)
}

/// Describes the first field of a JSON object that the given Kubernetes version lacks.
pub fn unknown_json_field(level: Level, object: &Value) -> Option<String> {
    let message = table::message_for_kind(object["apiVersion"].as_str()?, object["kind"].as_str()?)?;
    find_in_json(level, object, &ProtobufFieldType::Message(message))
}

fn find_in_message(level: Level, bytes: &[u8], message: &MessageDescriptor) -> Option<String> {
    WireReader(bytes).flatten().find_map(|(number, wire)| match message.field(number) {
        Some(field) if field.exists_at(level) => find_in_wire_value(level, wire, &field.ty),
        _ if is_zero(wire, MAX_DEPTH) => None,
        _ => Some(format!("field {number} of {}", message.name())),
    })
}

fn find_in_wire_value(level: Level, wire: WireValue<'_>, ty: &ProtobufFieldType) -> Option<String> {
    match (ty, wire) {
        (ProtobufFieldType::Message(inner), WireValue::Bytes(bytes)) => find_in_message(level, bytes, inner),
        (ProtobufFieldType::List(item), wire) => find_in_wire_value(level, wire, item),
        (ProtobufFieldType::Map(item), WireValue::Bytes(entry)) => {
            let (_, value) = WireReader(entry).flatten().find(|(number, _)| *number == MAP_VALUE_FIELD)?;
            find_in_wire_value(level, value, item)
        }
        _ => None,
    }
}

fn is_zero(wire: WireValue<'_>, depth: usize) -> bool {
    match wire {
        WireValue::Number(number) | WireValue::Fixed(number) => number == 0,
        WireValue::Bytes(bytes) => {
            depth > 0
                && WireReader(bytes).all(|field| field.is_some_and(|(_, wire)| is_zero(wire, depth - 1)))
        }
    }
}

fn find_in_json(level: Level, value: &Value, ty: &ProtobufFieldType) -> Option<String> {
    match (ty, value) {
        (ProtobufFieldType::List(item), Value::Array(list)) => {
            list.iter().find_map(|value| find_in_json(level, value, item))
        }
        (ProtobufFieldType::Map(item), Value::Object(map)) => {
            map.values().find_map(|value| find_in_json(level, value, item))
        }
        (ProtobufFieldType::Message(message), Value::Object(map)) => {
            map.iter().find_map(|(key, value)| match field_type(level, message, key) {
                Some(ty) => find_in_json(level, value, ty),
                None if value.is_null() || key == "kind" || key == "apiVersion" => None,
                None => Some(format!("field {key} of {}", message.name())),
            })
        }
        _ => None,
    }
}

fn field_type<'m>(level: Level, message: &'m MessageDescriptor, key: &str) -> Option<&'m ProtobufFieldType> {
    message.fields().iter().find_map(|field| match (&field.ty, field.presence) {
        (ProtobufFieldType::Message(inner), FieldPresence::Inline) => field_type(level, inner, key),
        (ty, _) if field.name == key && field.exists_at(level) => Some(ty),
        _ => None,
    })
}
