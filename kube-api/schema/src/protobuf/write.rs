//! Values to messages.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::special;
use super::table::{Either, Field, Mark, Message, Type};
use super::wire::Backwards;

/// Writes an object as this message. What is of another type than the table says counts as nothing.
pub(super) fn message(out: &mut Backwards, message: &Message, map: &Map<String, Value>) {
    for field in message.fields().iter().rev() {
        match (field.mark, &field.ty) {
            (Mark::Flat, Type::Message(inner)) => {
                out.nested(field.number, |out| self::message(out, inner, map));
            }
            _ => whole(out, field, map.get(field.name).filter(|value| !value.is_null())),
        }
    }
}

/// Writes all that is in a field.
fn whole(out: &mut Backwards, field: &Field, value: Option<&Value>) {
    match (&field.ty, value) {
        (Type::List(item), value) => {
            for value in value.and_then(Value::as_array).into_iter().flatten().rev() {
                one(out, field.number, item, value);
            }
        }
        (Type::Map(item), value) => {
            for (key, value) in value.and_then(Value::as_object).into_iter().flatten().rev() {
                out.nested(field.number, |out| {
                    one(out, 2, item, value);
                    out.text(1, key);
                });
            }
        }
        // Slices in Go, of which nothing and zero are two things, too.
        (Type::Bytes | Type::Texts, None) => {}
        (_, None) if field.mark == Mark::Pointer || field.minors.is_some() => {}
        (ty, value) => one(out, field.number, ty, value.unwrap_or(&Value::Null)),
    }
}

/// Writes one value, zero for nothing.
fn one(out: &mut Backwards, number: u32, ty: &Type, value: &Value) {
    match ty {
        Type::Text => out.text(number, value.as_str().unwrap_or_default()),
        Type::Bool => out.number(number, value.as_bool().unwrap_or_default().into()),
        Type::Int => out.number(number, integer(value)),
        Type::Double => out.double(number, value.as_f64().unwrap_or_default()),
        Type::Bytes => {
            out.bytes(number, &STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default());
        }
        Type::Message(inner) => out.nested(number, |out| object(out, inner, value)),
        Type::Either(either, schema) => out.nested(number, |out| self::either(out, *either, schema, value)),
        Type::Texts => out.nested(number, |out| texts(out, 1, value)),
        Type::Json if value.is_null() => out.bytes(number, &[]),
        Type::Json => out.nested(number, |out| out.text(1, &value.to_string())),
        Type::Quantity => out.nested(number, |out| special::write_quantity(out, value)),
        Type::IntOrString => out.nested(number, |out| special::write_int_or_string(out, value)),
        Type::Time => out.nested(number, |out| special::write_time(out, value, false)),
        Type::MicroTime => out.nested(number, |out| special::write_time(out, value, true)),
        // There are no lists of lists.
        Type::List(_) | Type::Map(_) => {}
    }
}

fn object(out: &mut Backwards, inner: &Message, value: &Value) {
    match value.as_object() {
        Some(map) => message(out, inner, map),
        None => message(out, inner, &Map::new()),
    }
}

pub(super) fn integer(value: &Value) -> u64 {
    let float = || value.as_f64().map_or(0, |float| float as i64);
    value.as_i64().unwrap_or_else(float).cast_unsigned()
}

fn texts(out: &mut Backwards, number: u32, value: &Value) {
    for text in value.as_array().into_iter().flatten().rev() {
        out.text(number, text.as_str().unwrap_or_default());
    }
}

fn either(out: &mut Backwards, either: Either, schema: &Message, value: &Value) {
    match (either, value) {
        (Either::Bool, Value::Object(map)) => {
            out.nested(2, |out| message(out, schema, map));
            out.number(1, 1);
        }
        (_, Value::Object(map)) => out.nested(1, |out| message(out, schema, map)),
        (Either::Bool, value) => out.number(1, (value == &Value::Bool(true)).into()),
        (Either::Texts, value) => texts(out, 2, value),
        (Either::Schemas, value) => {
            for value in value.as_array().into_iter().flatten().rev() {
                out.nested(2, |out| object(out, schema, value));
            }
        }
    }
}
