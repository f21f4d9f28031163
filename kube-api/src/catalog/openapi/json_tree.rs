//! A JSON document in which some values are already encoded.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

/// A JSON value. Encoded parts are copied to the output, which is several times faster than parsing them.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum JsonTree<'a> {
    Encoded(Cow<'a, RawValue>),
    Parsed(Value),
    Object(JsonObject<'a>),
}

impl JsonTree<'_> {
    /// Encodes a value now, so that the memory of its tree can be reused for the next one.
    pub(super) fn encode(value: Value) -> Self {
        to_raw_value(&value).map_or(Self::Parsed(value), |encoded| Self::Encoded(Cow::Owned(encoded)))
    }
}

pub(super) type JsonObject<'a> = BTreeMap<String, JsonTree<'a>>;

/// Converts the fields of an object.
pub(super) fn parsed_fields<'a>(fields: Map<String, Value>) -> JsonObject<'a> {
    fields.into_iter().map(|(name, value)| (name, JsonTree::Parsed(value))).collect()
}

/// A schema whose properties are not parsed.
#[derive(Debug, Default)]
pub(super) struct ShallowSchema<'a> {
    /// All keywords but `properties`.
    pub(super) keywords: Map<String, Value>,
    pub(super) properties: BTreeMap<String, &'a RawValue>,
}

// `#[serde(flatten)]` does not support `RawValue`.
impl<'de> Deserialize<'de> for ShallowSchema<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for ShallowSchema<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a schema")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(keyword) = map.next_key::<String>()? {
            if keyword == "properties" {
                self.properties = map.next_value()?;
            } else {
                self.keywords.insert(keyword, map.next_value()?);
            }
        }
        Ok(self)
    }
}
