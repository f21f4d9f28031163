//! Encodes JSON values as protobuf messages.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::special;
use super::table::{FieldDescriptor, FieldPresence, FieldType, Message, SchemaUnion};
use super::wire::ReverseWriter;

/// Encodes a JSON object as `message`. A value whose type does not match the descriptor is treated as empty.
pub(super) fn encode_message(out: &mut ReverseWriter, message: &Message, map: &Map<String, Value>) {
    for field in message.fields().iter().rev() {
        match (field.presence, &field.ty) {
            (FieldPresence::Inline, FieldType::Message(inner)) => {
                out.nested(field.number, |out| self::encode_message(out, inner, map));
            }
            _ => encode_field(out, field, map.get(field.name).filter(|value| !value.is_null())),
        }
    }
}

/// Encodes one field, including all elements of a list or map.
fn encode_field(out: &mut ReverseWriter, field: &FieldDescriptor, value: Option<&Value>) {
    match (&field.ty, value) {
        (FieldType::List(item), value) => {
            for value in value.and_then(Value::as_array).into_iter().flatten().rev() {
                encode_value(out, field.number, item, value);
            }
        }
        (FieldType::Map(item), value) => {
            for (key, value) in value.and_then(Value::as_object).into_iter().flatten().rev() {
                out.nested(field.number, |out| {
                    encode_value(out, 2, item, value);
                    out.string(1, key);
                });
            }
        }
        // These are Go slices, for which nil also differs from empty.
        (FieldType::Bytes | FieldType::Strings, None) => {}
        (_, None) if field.presence == FieldPresence::Pointer || field.minors.is_some() => {}
        (ty, value) => encode_value(out, field.number, ty, value.unwrap_or(&Value::Null)),
    }
}

/// Encodes a single value, writing the zero value for null.
fn encode_value(out: &mut ReverseWriter, number: u32, ty: &FieldType, value: &Value) {
    match ty {
        FieldType::String => out.string(number, value.as_str().unwrap_or_default()),
        FieldType::Bool => out.number(number, value.as_bool().unwrap_or_default().into()),
        FieldType::Int => out.number(number, integer(value)),
        FieldType::Double => out.double(number, value.as_f64().unwrap_or_default()),
        FieldType::Bytes => {
            out.bytes(number, &STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default());
        }
        FieldType::Message(inner) => out.nested(number, |out| encode_object(out, inner, value)),
        FieldType::SchemaUnion(either, schema) => {
            out.nested(number, |out| self::encode_schema_union(out, *either, schema, value))
        }
        FieldType::Strings => out.nested(number, |out| encode_strings(out, 1, value)),
        FieldType::Json if value.is_null() => out.bytes(number, &[]),
        FieldType::Json => out.nested(number, |out| out.string(1, &value.to_string())),
        FieldType::Quantity => out.nested(number, |out| special::write_quantity(out, value)),
        FieldType::IntOrString => out.nested(number, |out| special::write_int_or_string(out, value)),
        FieldType::Time => out.nested(number, |out| special::write_time(out, value, false)),
        FieldType::MicroTime => out.nested(number, |out| special::write_time(out, value, true)),
        // Nested lists and maps do not occur in the table.
        FieldType::List(_) | FieldType::Map(_) => {}
    }
}

fn encode_object(out: &mut ReverseWriter, inner: &Message, value: &Value) {
    match value.as_object() {
        Some(map) => encode_message(out, inner, map),
        None => encode_message(out, inner, &Map::new()),
    }
}

pub(super) fn integer(value: &Value) -> u64 {
    let float = || value.as_f64().map_or(0, |float| float as i64);
    value.as_i64().unwrap_or_else(float).cast_unsigned()
}

fn encode_strings(out: &mut ReverseWriter, number: u32, value: &Value) {
    for text in value.as_array().into_iter().flatten().rev() {
        out.string(number, text.as_str().unwrap_or_default());
    }
}

fn encode_schema_union(out: &mut ReverseWriter, either: SchemaUnion, schema: &Message, value: &Value) {
    match (either, value) {
        (SchemaUnion::Bool, Value::Object(map)) => {
            out.nested(2, |out| encode_message(out, schema, map));
            out.number(1, 1);
        }
        (_, Value::Object(map)) => out.nested(1, |out| encode_message(out, schema, map)),
        (SchemaUnion::Bool, value) => out.number(1, (value == &Value::Bool(true)).into()),
        (SchemaUnion::Strings, value) => encode_strings(out, 2, value),
        (SchemaUnion::Schemas, value) => {
            for value in value.as_array().into_iter().flatten().rev() {
                out.nested(2, |out| encode_object(out, schema, value));
            }
        }
    }
}
