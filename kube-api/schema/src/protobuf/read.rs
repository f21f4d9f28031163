//! Decodes protobuf messages into JSON values. Functions return `None` if a message is malformed or exceeds
//! the [budget](crate::budget).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::special::{
    BOOL_UNION_ALLOWS_FIELD, BOOL_UNION_SCHEMA_FIELD, LIST_UNION_ITEMS_FIELD, LIST_UNION_SCHEMA_FIELD,
    TimePrecision, WRAPPED_FIELD, read_int_or_string, read_strings, read_time, read_wrapped_bytes,
};
use super::table::{FieldDescriptor, FieldPresence, MessageDescriptor, ProtobufFieldType, SchemaUnion};
use super::wire::{MAP_KEY_FIELD, MAP_VALUE_FIELD, WireReader, WireValue};
use crate::budget::{MemoryCost, spend};

/// Decodes a message's fields into `out`. `depth` is the remaining nesting depth.
pub(super) fn decode_message(
    bytes: &[u8],
    message: &MessageDescriptor,
    out: &mut Map<String, Value>,
    depth: usize,
) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    for field in WireReader(bytes) {
        let (number, wire) = field?;
        let Some(field) = message.field(number) else { continue };
        let fields = out.len();
        match (&field.ty, wire) {
            (ProtobufFieldType::Message(inner), WireValue::Bytes(bytes))
                if field.presence == FieldPresence::Inline =>
            {
                decode_message(bytes, inner, out, depth)?;
            }
            (ProtobufFieldType::List(item), wire) => {
                let list = out.entry(field.name).or_insert_with(|| Value::Array(Vec::new()));
                decode_repeated(item, wire, list.as_array_mut()?, depth)?;
            }
            (ProtobufFieldType::Map(item), WireValue::Bytes(bytes)) => {
                let (key, value) = decode_map_entry(item, bytes, depth)?;
                let map = out.entry(field.name).or_insert_with(|| Value::Object(Map::new()));
                let map = map.as_object_mut()?;
                charge(MemoryCost::key(map.len(), key.len()))?;
                map.insert(key, value);
            }
            (ty, wire) => {
                let value = decode_value(ty, wire, depth)?;
                if is_present_in_json(field, &value) {
                    out.insert(field.name.to_owned(), value);
                }
            }
        }
        if out.len() > fields {
            // Do not count field names against the memory budget: they come from the schema, and may be much
            // longer than the request body.
            charge(MemoryCost::key(fields, 0) + MemoryCost::ITEM)?;
        }
    }
    Some(())
}

/// Returns `None` if the budget is exhausted. Its owner learns that from the budget, not from the decoder.
fn charge(cost: MemoryCost) -> Option<()> {
    spend(cost).then_some(())
}

/// Returns whether a JSON client would have sent this value, rather than omitting it as empty.
fn is_present_in_json(field: &FieldDescriptor, value: &Value) -> bool {
    let is_zero = match value {
        Value::Null => return false,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    };
    field.presence != FieldPresence::OmitEmpty || !is_zero
}

/// Decodes one element of a repeated field, or a packed run of integers.
fn decode_repeated(
    ty: &ProtobufFieldType,
    wire: WireValue<'_>,
    list: &mut Vec<Value>,
    depth: usize,
) -> Option<()> {
    let (ProtobufFieldType::Int, WireValue::Bytes(packed)) = (ty, wire) else {
        charge(MemoryCost::item(list.len()))?;
        list.push(decode_value(ty, wire, depth)?);
        return Some(());
    };
    let mut reader = WireReader(packed);
    while !reader.0.is_empty() {
        charge(MemoryCost::ITEM)?;
        list.push(reader.varint()?.cast_signed().into());
    }
    Some(())
}

/// Decodes a map entry. A missing key or value is treated as empty.
fn decode_map_entry(ty: &ProtobufFieldType, bytes: &[u8], depth: usize) -> Option<(String, Value)> {
    let mut key = String::new();
    let mut value = WireValue::Bytes(&[]);
    for field in WireReader(bytes) {
        match field? {
            (MAP_KEY_FIELD, WireValue::Bytes(text)) => key = decode_string(text)?,
            (MAP_VALUE_FIELD, wire) => value = wire,
            _ => {}
        }
    }
    Some((key, decode_value(ty, value, depth)?))
}

fn decode_string(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

fn decode_value(ty: &ProtobufFieldType, wire: WireValue<'_>, depth: usize) -> Option<Value> {
    match (ty, wire) {
        (ProtobufFieldType::Bool, WireValue::Number(number)) => Some((number != 0).into()),
        (ProtobufFieldType::Int, WireValue::Number(number)) => Some(number.cast_signed().into()),
        (ProtobufFieldType::Double, WireValue::Fixed(bits)) => Some(double_to_json(f64::from_bits(bits))),
        (ty, WireValue::Bytes(bytes)) => decode_length_delimited(ty, bytes, depth),
        _ => None,
    }
}

/// Converts a double to JSON. Like Go, writes whole numbers without a decimal point.
fn double_to_json(number: f64) -> Value {
    /// Below this magnitude, `f64` and `i64` both represent every integer exactly.
    const EXACT_INTEGER_LIMIT: f64 = 1e15;

    let whole = number as i64;
    let is_whole = number.abs() < EXACT_INTEGER_LIMIT && whole as f64 == number;
    if is_whole { whole.into() } else { number.into() }
}

fn decode_length_delimited(ty: &ProtobufFieldType, bytes: &[u8], depth: usize) -> Option<Value> {
    Some(match ty {
        ProtobufFieldType::String => decode_string(bytes)?.into(),
        ProtobufFieldType::Bytes => STANDARD.encode(bytes).into(),
        ProtobufFieldType::Quantity => match read_wrapped_bytes(bytes)? {
            [] => "0".into(),
            text => decode_string(text)?.into(),
        },
        ProtobufFieldType::IntOrString => read_int_or_string(bytes)?,
        ProtobufFieldType::Time => read_time(bytes, TimePrecision::Seconds)?,
        ProtobufFieldType::MicroTime => read_time(bytes, TimePrecision::Micros)?,
        ProtobufFieldType::Json => match read_wrapped_bytes(bytes)? {
            [] => Value::Null,
            json => crate::json_reader::decode_embedded_json(json).ok()?,
        },
        ProtobufFieldType::Strings => Value::Array(read_strings(bytes, WRAPPED_FIELD)?),
        ProtobufFieldType::Message(inner) => decode_object(inner, bytes, depth)?,
        ProtobufFieldType::SchemaUnion(either, schema) => decode_schema_union(*either, schema, bytes, depth)?,
        ProtobufFieldType::Bool
        | ProtobufFieldType::Int
        | ProtobufFieldType::Double
        | ProtobufFieldType::List(_)
        | ProtobufFieldType::Map(_) => {
            return None;
        }
    })
}

fn decode_object(inner: &MessageDescriptor, bytes: &[u8], depth: usize) -> Option<Value> {
    let mut map = Map::new();
    decode_message(bytes, inner, &mut map, depth)?;
    Some(Value::Object(map))
}

/// Decodes a union of a schema and another type. If both are set, the schema wins.
fn decode_schema_union(
    either: SchemaUnion,
    schema: &MessageDescriptor,
    bytes: &[u8],
    depth: usize,
) -> Option<Value> {
    let mut is_allowed = false;
    let mut schemas = Vec::new();
    for field in WireReader(bytes) {
        match (either, field?) {
            (SchemaUnion::Bool, (BOOL_UNION_ALLOWS_FIELD, WireValue::Number(number))) => {
                is_allowed = number != 0
            }
            (SchemaUnion::Bool, (BOOL_UNION_SCHEMA_FIELD, WireValue::Bytes(bytes)))
            | (_, (LIST_UNION_SCHEMA_FIELD, WireValue::Bytes(bytes))) => {
                return decode_object(schema, bytes, depth);
            }
            (SchemaUnion::Schemas, (LIST_UNION_ITEMS_FIELD, WireValue::Bytes(bytes))) => {
                charge(MemoryCost::ITEM)?;
                schemas.push(decode_object(schema, bytes, depth)?);
            }
            _ => {}
        }
    }
    Some(match either {
        SchemaUnion::Bool => is_allowed.into(),
        SchemaUnion::Schemas => Value::Array(schemas),
        SchemaUnion::Strings => Value::Array(read_strings(bytes, LIST_UNION_ITEMS_FIELD)?),
    })
}
