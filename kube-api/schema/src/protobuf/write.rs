//! Encodes JSON values as protobuf messages.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_values::json::escape_html;
use serde_json::{Map, Value};

use super::special::{
    self, BOOL_UNION_ALLOWS_FIELD, BOOL_UNION_SCHEMA_FIELD, LIST_UNION_ITEMS_FIELD, LIST_UNION_SCHEMA_FIELD,
    TimePrecision, WRAPPED_FIELD,
};
use super::table::{FieldDescriptor, FieldPresence, MessageDescriptor, ProtobufFieldType, SchemaUnion};
use super::wire::{MAP_KEY_FIELD, MAP_VALUE_FIELD, ReverseWriter};

/// Encodes a JSON object as `message`. A value whose type does not match the descriptor is treated as empty.
pub(super) fn encode_message(out: &mut ReverseWriter, message: &MessageDescriptor, map: &Map<String, Value>) {
    // The writer works back to front, so fields, list items and map entries are all visited in reverse.
    for field in message.fields().iter().rev() {
        match (field.presence, &field.ty) {
            (FieldPresence::Inline, ProtobufFieldType::Message(inner)) => {
                out.nested(field.number, |out| encode_message(out, inner, map));
            }
            _ => encode_field(out, field, map.get(field.name)),
        }
    }
}

/// Encodes one field, including all elements of a list or map.
pub(super) fn encode_field(out: &mut ReverseWriter, field: &FieldDescriptor, value: Option<&Value>) {
    match (&field.ty, value.filter(|value| !value.is_null())) {
        (ProtobufFieldType::List(item), Some(Value::Array(values))) => {
            for value in values.iter().rev() {
                encode_value(out, field.number, item, value);
            }
        }
        (ProtobufFieldType::Map(item), Some(Value::Object(entries))) => {
            for (key, value) in entries.iter().rev() {
                out.nested(field.number, |out| {
                    encode_value(out, MAP_VALUE_FIELD, item, value);
                    out.string(MAP_KEY_FIELD, key);
                });
            }
        }
        (ProtobufFieldType::List(_) | ProtobufFieldType::Map(_), _) => {}
        (ty, Some(value)) => encode_value(out, field.number, ty, value),
        (ty, None) => {
            if !is_omitted_when_unset(field) {
                encode_value(out, field.number, ty, &Value::Null);
            }
        }
    }
}

/// Whether an unset field is left out, rather than written as its zero value.
fn is_omitted_when_unset(field: &FieldDescriptor) -> bool {
    // For Go's pointers and slices, nil differs from zero or empty.
    let is_nullable = field.presence == FieldPresence::Pointer
        || matches!(field.ty, ProtobufFieldType::Bytes | ProtobufFieldType::Strings);
    // One encoder serves all Kubernetes versions, and those that lack a field do not write it.
    let is_version_specific = field.minors.is_some();
    is_nullable || is_version_specific
}

/// Encodes a single value, writing the zero value for null.
fn encode_value(out: &mut ReverseWriter, number: u32, ty: &ProtobufFieldType, value: &Value) {
    match ty {
        ProtobufFieldType::String => out.string(number, value.as_str().unwrap_or_default()),
        ProtobufFieldType::Bool => out.number(number, value.as_bool().unwrap_or_default().into()),
        ProtobufFieldType::Int => out.number(number, integer(value)),
        ProtobufFieldType::Double => out.double(number, value.as_f64().unwrap_or_default()),
        ProtobufFieldType::Bytes => {
            out.bytes(number, &STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default());
        }
        ProtobufFieldType::Message(inner) => out.nested(number, |out| encode_object(out, inner, value)),
        ProtobufFieldType::SchemaUnion(either, schema) => {
            out.nested(number, |out| encode_schema_union(out, *either, schema, value));
        }
        ProtobufFieldType::Strings => out.nested(number, |out| encode_strings(out, WRAPPED_FIELD, value)),
        ProtobufFieldType::Json if value.is_null() => out.bytes(number, &[]),
        ProtobufFieldType::Json => {
            out.nested(number, |out| out.bytes(WRAPPED_FIELD, &escape_html(value.to_string().as_bytes())));
        }
        ProtobufFieldType::Quantity => out.nested(number, |out| special::write_quantity(out, value)),
        ProtobufFieldType::IntOrString => out.nested(number, |out| special::write_int_or_string(out, value)),
        ProtobufFieldType::Time => {
            out.nested(number, |out| special::write_time(out, value, TimePrecision::Seconds));
        }
        ProtobufFieldType::MicroTime => {
            out.nested(number, |out| special::write_time(out, value, TimePrecision::Micros));
        }
        // No protobuf message has a list or map nested directly in another.
        ProtobufFieldType::List(_) | ProtobufFieldType::Map(_) => {}
    }
}

fn encode_object(out: &mut ReverseWriter, inner: &MessageDescriptor, value: &Value) {
    match value.as_object() {
        Some(map) => encode_message(out, inner, map),
        None => encode_message(out, inner, &Map::new()),
    }
}

/// Returns the varint of an integer field. A float is truncated, and any other value is 0.
pub(super) fn integer(value: &Value) -> u64 {
    let number = value.as_i64().unwrap_or_else(|| value.as_f64().unwrap_or_default() as i64);
    number.cast_unsigned()
}

fn encode_strings(out: &mut ReverseWriter, number: u32, value: &Value) {
    let Value::Array(texts) = value else { return };
    for text in texts.iter().rev() {
        out.string(number, text.as_str().unwrap_or_default());
    }
}

/// Encodes a union of a schema and another type.
fn encode_schema_union(
    out: &mut ReverseWriter,
    either: SchemaUnion,
    schema: &MessageDescriptor,
    value: &Value,
) {
    match (either, value) {
        (SchemaUnion::Bool, Value::Object(map)) => {
            out.nested(BOOL_UNION_SCHEMA_FIELD, |out| encode_message(out, schema, map));
            out.number(BOOL_UNION_ALLOWS_FIELD, u64::from(true));
        }
        (_, Value::Object(map)) => {
            out.nested(LIST_UNION_SCHEMA_FIELD, |out| encode_message(out, schema, map))
        }
        (SchemaUnion::Bool, value) => {
            out.number(BOOL_UNION_ALLOWS_FIELD, u64::from(*value == Value::Bool(true)))
        }
        (SchemaUnion::Strings, value) => encode_strings(out, LIST_UNION_ITEMS_FIELD, value),
        (SchemaUnion::Schemas, value) => {
            for value in value.as_array().into_iter().flatten().rev() {
                out.nested(LIST_UNION_ITEMS_FIELD, |out| encode_object(out, schema, value));
            }
        }
    }
}
