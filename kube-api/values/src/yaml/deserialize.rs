//! A serde `Deserializer` for the YAML node tree.

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};

use super::Error;
use super::node::{YamlNode, YamlNodeKind, dedup_keys};
use super::scalar::Scalar;

impl YamlNode {
    /// Attaches this node's line to an error, unless a child node has already set the line.
    fn with_line<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| error.or_at_line(self.line))
    }

    fn items(&self) -> Option<&[YamlNode]> {
        match &self.kind {
            YamlNodeKind::Null => Some(&[]),
            YamlNodeKind::List(items) => Some(items),
            _ => None,
        }
    }

    fn entries(&self) -> Option<&[(YamlNode, YamlNode)]> {
        match &self.kind {
            YamlNodeKind::Null => Some(&[]),
            YamlNodeKind::Map(entries) => Some(entries),
            _ => None,
        }
    }
}

fn map_deserializer<'de>(
    entries: impl IntoIterator<Item = &'de (YamlNode, YamlNode)>,
) -> MapDeserializer<'de, impl Iterator<Item = (&'de YamlNode, &'de YamlNode)>, Error> {
    MapDeserializer::new(entries.into_iter().map(|(key, value)| (key, value)))
}

impl<'de> IntoDeserializer<'de, Error> for &'de YamlNode {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for &'de YamlNode {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.with_line(match &self.kind {
            YamlNodeKind::Null => visitor.visit_unit(),
            YamlNodeKind::Scalar(text, Scalar::Text | Scalar::Merge) => visitor.visit_str(text),
            YamlNodeKind::Scalar(_, Scalar::Bool(value)) => visitor.visit_bool(*value),
            YamlNodeKind::Scalar(_, Scalar::Int(value)) => visitor.visit_i64(*value),
            YamlNodeKind::Scalar(_, Scalar::Uint(value)) => visitor.visit_u64(*value),
            YamlNodeKind::Scalar(_, Scalar::Float(value)) if value.is_finite() => visitor.visit_f64(*value),
            YamlNodeKind::Scalar(text, Scalar::Float(_)) => {
                Err(Error::unlocated(format!("unsupported value: {text}")))
            }
            YamlNodeKind::List(items) => SeqDeserializer::new(items.iter()).deserialize_any(visitor),
            YamlNodeKind::Map(entries) => visitor.visit_map(map_deserializer(entries.iter())),
        })
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.kind {
            YamlNodeKind::Null | YamlNodeKind::Scalar(..) => self.with_line(visitor.visit_str(self.text())),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.with_line(if self.is_null() { visitor.visit_none() } else { visitor.visit_some(self) })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        self.with_line(visitor.visit_newtype_struct(self))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Some(items) = self.items() else { return self.deserialize_any(visitor) };
        self.with_line(SeqDeserializer::new(items.iter()).deserialize_any(visitor))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Some(entries) = self.entries() else { return self.deserialize_any(visitor) };
        self.with_line(visitor.visit_map(map_deserializer(dedup_keys(entries))))
    }

    /// Skips known fields that are `null`. An unknown key is passed on even if it is `null`, so that a typo
    /// like `{password:secret}` is reported.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Some(entries) = self.entries() else { return self.deserialize_any(visitor) };
        let mut entries = dedup_keys(entries);
        entries.retain(|(key, value)| !value.is_null() || !fields.contains(&key.text()));
        self.with_line(visitor.visit_map(map_deserializer(entries)))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.with_line(match &self.kind {
            YamlNodeKind::Map(entries) => {
                visitor.visit_enum(MapAccessDeserializer::new(map_deserializer(entries.iter())))
            }
            _ => visitor.visit_enum(self.text().into_deserializer()),
        })
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct
        identifier ignored_any
    }
}
