//! Messages to values. `None` is a message that is malformed, or exceeds the [budget](crate::budget).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::special::{first, read_int_or_string, read_texts, read_time};
use super::table::{Either, Field, Mark, Message, Type};
use super::wire::{Reader, Wire};
use crate::budget::{Cost, spend};

/// Adds what a message says to an object. `depth` is how many messages may lie within each other.
pub(super) fn message(
    bytes: &[u8],
    message: &Message,
    out: &mut Map<String, Value>,
    depth: usize,
) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    for field in Reader(bytes) {
        let (number, wire) = field?;
        let Some(field) = message.field(number) else { continue };
        let fields = out.len();
        match (&field.ty, wire) {
            (Type::Message(inner), Wire::Bytes(bytes)) if field.mark == Mark::Flat => {
                self::message(bytes, inner, out, depth)?;
            }
            (Type::List(item), wire) => {
                let list = out.entry(field.name).or_insert_with(|| Value::Array(Vec::new()));
                items(item, wire, list.as_array_mut()?, depth)?;
            }
            (Type::Map(item), Wire::Bytes(bytes)) => {
                let (key, value) = entry(item, bytes, depth)?;
                let map = out.entry(field.name).or_insert_with(|| Value::Object(Map::new()));
                let map = map.as_object_mut()?;
                pay(Cost::key(map.len(), key.len()))?;
                map.insert(key, value);
            }
            (ty, wire) => {
                let value = one(ty, wire, depth)?;
                if is_said(field, &value) {
                    out.insert(field.name.to_owned(), value);
                }
            }
        }
        if out.len() > fields {
            // Names are the schema's, and may be much longer than the body.
            pay(Cost::key(fields, 0) + Cost::ITEM)?;
        }
    }
    Some(())
}

fn pay(cost: Cost) -> Option<()> {
    spend(cost).then_some(())
}

/// Whether a client that speaks JSON would have sent it.
fn is_said(field: &Field, value: &Value) -> bool {
    let is_zero = match value {
        Value::Null => return false,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    };
    field.mark != Mark::LeftOut || !is_zero
}

/// One item of a list, or numbers packed together.
fn items(ty: &Type, wire: Wire<'_>, list: &mut Vec<Value>, depth: usize) -> Option<()> {
    let (Type::Int, Wire::Bytes(packed)) = (ty, wire) else {
        pay(Cost::item(list.len()))?;
        list.push(one(ty, wire, depth)?);
        return Some(());
    };
    let mut reader = Reader(packed);
    while !reader.0.is_empty() {
        pay(Cost::ITEM)?;
        list.push(reader.varint()?.cast_signed().into());
    }
    Some(())
}

/// An entry of a map; what is not said in it is zero.
fn entry(ty: &Type, bytes: &[u8], depth: usize) -> Option<(String, Value)> {
    let (mut key, mut value) = (String::new(), Wire::Bytes(&[]));
    for field in Reader(bytes) {
        match field? {
            (1, Wire::Bytes(text)) => key = text_of(text)?,
            (2, wire) => value = wire,
            _ => {}
        }
    }
    Some((key, one(ty, value, depth)?))
}

fn text_of(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

fn one(ty: &Type, wire: Wire<'_>, depth: usize) -> Option<Value> {
    match (ty, wire) {
        (Type::Bool, Wire::Number(number)) => Some((number != 0).into()),
        (Type::Int, Wire::Number(number)) => Some(number.cast_signed().into()),
        (Type::Double, Wire::Fixed(bits)) => Some(double(f64::from_bits(bits))),
        (ty, Wire::Bytes(bytes)) => nested(ty, bytes, depth),
        _ => None,
    }
}

/// Go writes whole numbers without a point.
fn double(number: f64) -> Value {
    let whole = number as i64;
    let is_whole = number.abs() < 1e15 && whole as f64 == number;
    if is_whole { whole.into() } else { number.into() }
}

fn nested(ty: &Type, bytes: &[u8], depth: usize) -> Option<Value> {
    Some(match ty {
        Type::Text => text_of(bytes)?.into(),
        Type::Bytes => STANDARD.encode(bytes).into(),
        Type::Quantity => match first(bytes)? {
            [] => "0".into(),
            text => text_of(text)?.into(),
        },
        Type::IntOrString => read_int_or_string(bytes)?,
        Type::Time => read_time(bytes, false)?,
        Type::MicroTime => read_time(bytes, true)?,
        Type::Json => match first(bytes)? {
            [] => Value::Null,
            json => crate::decode::plain(json).ok()?,
        },
        Type::Texts => Value::Array(read_texts(bytes, 1)?),
        Type::Message(inner) => object(inner, bytes, depth)?,
        Type::Either(either, schema) => self::either(*either, schema, bytes, depth)?,
        Type::Bool | Type::Int | Type::Double | Type::List(_) | Type::Map(_) => return None,
    })
}

fn object(inner: &Message, bytes: &[u8], depth: usize) -> Option<Value> {
    let mut map = Map::new();
    message(bytes, inner, &mut map, depth)?;
    Some(Value::Object(map))
}

fn either(either: Either, schema: &Message, bytes: &[u8], depth: usize) -> Option<Value> {
    let (mut is_allowed, mut schemas) = (false, Vec::new());
    for field in Reader(bytes) {
        match (either, field?) {
            (Either::Bool, (1, Wire::Number(number))) => is_allowed = number != 0,
            (Either::Bool, (2, Wire::Bytes(bytes))) | (_, (1, Wire::Bytes(bytes))) => {
                return object(schema, bytes, depth);
            }
            (Either::Schemas, (2, Wire::Bytes(bytes))) => {
                pay(Cost::ITEM)?;
                schemas.push(object(schema, bytes, depth)?);
            }
            _ => {}
        }
    }
    Some(match either {
        Either::Bool => is_allowed.into(),
        Either::Schemas => Value::Array(schemas),
        Either::Texts => Value::Array(read_texts(bytes, 2)?),
    })
}
