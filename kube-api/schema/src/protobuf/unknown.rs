//! Fields that a level does not have, as a newer Kubernetes may have stored them.

use serde_json::Value;

use super::envelope::{Alias, Envelope, MAGIC, open};
use super::table::{self, Mark, Message, Type};
use super::wire::{Reader, Wire};
use crate::Level;

/// How deep what nobody describes is searched for anything but zeros.
const DEPTH: usize = 16;

/// The first such field of an object that [decodes](super::decode). Zeros do not count: Go writes them for fields that nobody has set.
pub fn unknown_field(level: Level, body: &[u8], alias: Alias) -> Option<String> {
    let Envelope { version, kind, raw } = open(body.strip_prefix(MAGIC)?)?;
    in_message(level, raw, table::kind(alias(version, kind), kind)?)
}

/// The first such field of an object in JSON.
pub fn unknown_key(level: Level, object: &Value) -> Option<String> {
    in_value(
        level,
        object,
        &Type::Message(table::kind(object["apiVersion"].as_str()?, object["kind"].as_str()?)?),
    )
}

fn in_message(level: Level, bytes: &[u8], message: &Message) -> Option<String> {
    Reader(bytes).flatten().find_map(|(number, wire)| {
        match message.field(number).filter(|it| it.is_at(level)) {
            Some(field) => in_wire(level, wire, &field.ty),
            None => (!is_zero(wire, DEPTH)).then(|| format!("field {number} of {}", message.name())),
        }
    })
}

fn in_wire(level: Level, wire: Wire<'_>, ty: &Type) -> Option<String> {
    match (ty, wire) {
        (Type::Message(inner), Wire::Bytes(bytes)) => in_message(level, bytes, inner),
        (Type::List(item), wire) => in_wire(level, wire, item),
        (Type::Map(item), Wire::Bytes(entry)) => {
            in_wire(level, Reader(entry).flatten().find(|(number, _)| *number == 2)?.1, item)
        }
        _ => None,
    }
}

fn is_zero(wire: Wire<'_>, depth: usize) -> bool {
    match wire {
        Wire::Number(number) | Wire::Fixed(number) => number == 0,
        Wire::Bytes(bytes) => {
            depth > 0 && Reader(bytes).all(|field| field.is_some_and(|(_, wire)| is_zero(wire, depth - 1)))
        }
    }
}

fn in_value(level: Level, value: &Value, ty: &Type) -> Option<String> {
    match (ty, value) {
        (Type::List(item), Value::Array(list)) => list.iter().find_map(|value| in_value(level, value, item)),
        (Type::Map(item), Value::Object(map)) => map.values().find_map(|value| in_value(level, value, item)),
        (Type::Message(message), Value::Object(map)) => {
            map.iter().find_map(|(key, value)| match type_of(level, message, key) {
                Some(ty) => in_value(level, value, ty),
                None if value.is_null() || key == "kind" || key == "apiVersion" => None,
                None => Some(format!("field {key} of {}", message.name())),
            })
        }
        _ => None,
    }
}

fn type_of<'m>(level: Level, message: &'m Message, key: &str) -> Option<&'m Type> {
    message.fields().iter().find_map(|field| match (&field.ty, field.mark) {
        (Type::Message(inner), Mark::Flat) => type_of(level, inner, key),
        (ty, _) => (field.name == key && field.is_at(level)).then_some(ty),
    })
}
