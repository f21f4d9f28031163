//! Transcodes JSON directly to protobuf. It builds no intermediate tree, because a large request may consist
//! of many small values.
//!
//! A field may use its proto name or its camelCase name. Unknown and null fields are ignored. Integers may be
//! given as strings, and enum values as numbers.

use std::fmt::{self, Display};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::schema::{FieldDescriptor, Kind, Message};

/// Appends the protobuf encoding of a JSON message to `out`. `null` encodes as an empty message.
pub(super) fn encode(message: &'static Message, text: &[u8], out: &mut Vec<u8>) -> serde_json::Result<()> {
    let mut json = serde_json::Deserializer::from_slice(text);
    DeserializeAnySeed(MessageVisitor { message, out }).deserialize(&mut json)?;
    json.end()
}

/// A `DeserializeSeed` that passes its visitor to `deserialize_any`.
struct DeserializeAnySeed<V>(V);

impl<'de, V: Visitor<'de>> DeserializeSeed<'de> for DeserializeAnySeed<V> {
    type Value = V::Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<V::Value, D::Error> {
        json.deserialize_any(self.0)
    }
}

/// Encodes a JSON object as a message.
struct MessageVisitor<'a> {
    message: &'static Message,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some(name) = object.next_key::<String>()? {
            match self.message.field(&name) {
                Some(field) if field.repeated => object
                    .next_value_seed(DeserializeAnySeed(RepeatedFieldVisitor { field, out: self.out }))?,
                Some(field) => {
                    object.next_value_seed(DeserializeAnySeed(FieldVisitor { field, out: self.out }))?
                }
                None => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }
}

/// Encodes a JSON array as a repeated field.
struct RepeatedFieldVisitor<'a> {
    field: &'static FieldDescriptor,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for RepeatedFieldVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array for the field {}", self.field.name)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        while array
            .next_element_seed(DeserializeAnySeed(FieldVisitor { field: self.field, out: self.out }))?
            .is_some()
        {}
        Ok(())
    }
}

/// Encodes a JSON value as one value of a field.
struct FieldVisitor<'a> {
    field: &'static FieldDescriptor,
    out: &'a mut Vec<u8>,
}

impl FieldVisitor<'_> {
    fn put_number(self, number: u64) {
        encode_key(self.field.number, WireType::Varint, self.out);
        encode_varint(number, self.out);
    }

    fn put_bytes(self, bytes: &[u8]) {
        encode_key(self.field.number, WireType::LengthDelimited, self.out);
        encode_varint(bytes.len() as u64, self.out);
        self.out.extend_from_slice(bytes);
    }

    /// Encodes an integer. Returns `None` if the field's type cannot hold it.
    fn put_integer(self, number: i128) -> Option<()> {
        let encoded = match self.field.kind {
            Kind::Int64 => i64::try_from(number).ok()?.cast_unsigned(),
            Kind::Uint64 => u64::try_from(number).ok()?,
            Kind::Uint32 => u32::try_from(number).ok()?.into(),
            Kind::Enum(_) => i64::from(i32::try_from(number).ok()?).cast_unsigned(),
            _ => return None,
        };
        self.put_number(encoded);
        Some(())
    }

    /// Encodes a JSON string. Returns `None` if it is not valid for the field's type.
    fn put_text(self, text: &str) -> Option<()> {
        match self.field.kind {
            Kind::Text => self.put_bytes(text.as_bytes()),
            Kind::Bytes => self.put_bytes(&STANDARD.decode(text).ok()?),
            Kind::Enum(names) => {
                let number = names.iter().position(|name| *name == text)?;
                self.put_number(number as u64);
            }
            _ => self.put_integer(text.parse().ok()?)?,
        }
        Some(())
    }
}

/// Describes the JSON type that a field expects, for error messages.
struct ExpectedJsonType(&'static FieldDescriptor);

impl ExpectedJsonType {
    /// Returns the error for an invalid value. It omits the value, which may be long.
    fn error<E: Error>(&self) -> E {
        E::custom(format_args!("expected {self}"))
    }
}

impl fmt::Display for ExpectedJsonType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected = match self.0.kind {
            Kind::Bool => "a boolean",
            Kind::Int64 | Kind::Uint64 | Kind::Uint32 => "a number in its range",
            Kind::Text => "a string",
            Kind::Bytes => "a base64 string",
            Kind::Enum(names) => {
                return write!(f, "one of {} for the field {}", names.join(", "), self.0.name);
            }
            Kind::Message(_) => "an object",
        };
        write!(f, "{expected} for the field {}", self.0.name)
    }
}

impl<'de> Visitor<'de> for FieldVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ExpectedJsonType(self.field).fmt(f)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        match self.field.kind {
            Kind::Bool => {
                self.put_number(value.into());
                Ok(())
            }
            _ => Err(ExpectedJsonType(self.field).error()),
        }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        let expected = ExpectedJsonType(self.field);
        self.put_integer(value.into()).ok_or_else(|| expected.error())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        let expected = ExpectedJsonType(self.field);
        self.put_integer(value.into()).ok_or_else(|| expected.error())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        let expected = ExpectedJsonType(self.field);
        self.put_text(value).ok_or_else(|| expected.error())
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        let Kind::Message(message) = self.field.kind else {
            return Err(ExpectedJsonType(self.field).error());
        };
        let mut inner = Vec::new();
        MessageVisitor { message, out: &mut inner }.visit_map(object)?;
        self.put_bytes(&inner);
        Ok(())
    }
}
