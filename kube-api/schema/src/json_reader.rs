//! Builds a JSON value from a serde deserializer under the memory budget, and records duplicate keys.

use std::cell::{Cell, RefCell};
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::map::Entry;
use serde_json::value::RawValue;
use serde_json::{Map, Number, Value};

use crate::budget::errors::truncate_path;
use crate::budget::{self, MemoryCost};

/// The maximum number of duplicate keys that are recorded, so that a client cannot make the response larger
/// than its request.
const MAX_DUPLICATES: usize = 100;

/// Decodes JSON that is embedded in a request body, under the caller's memory budget.
pub fn decode_embedded_json(json: &[u8]) -> serde_json::Result<Value> {
    JsonDecodeState::default().read_document(serde_json::Deserializer::from_slice(json))
}

fn spend<E: serde::de::Error>(cost: MemoryCost) -> Result<(), E> {
    if budget::spend(cost) { Ok(()) } else { Err(E::custom(budget::MemoryBudgetExceeded)) }
}

/// State that is collected while a document is decoded, such as its duplicate keys.
#[derive(Default)]
pub(crate) struct JsonDecodeState {
    pub(crate) duplicates: RefCell<Vec<String>>,
    duplicate_count: Cell<usize>,
    /// Receives the raw JSON of `managedFields`, if the caller wants that field separately from the object.
    pub(crate) managed_fields: Option<Cell<Option<Box<RawValue>>>>,
}

/// A field path as a linked list on the decoder's stack, so that it costs nothing until it is formatted.
struct FieldPathNode<'a> {
    parent: Option<&'a Self>,
    segment: FieldPathSegment<'a>,
}

enum FieldPathSegment<'a> {
    Key(&'a str),
    Index(usize),
}

impl FieldPathNode<'_> {
    fn is_managed_fields(&self) -> bool {
        matches!(self.segment, FieldPathSegment::Key("managedFields"))
            && matches!(
                self.parent,
                Some(FieldPathNode { parent: None, segment: FieldPathSegment::Key("metadata") })
            )
    }

    fn write(&self, text: &mut String) {
        if let Some(parent) = self.parent {
            parent.write(text);
        }
        match self.segment {
            FieldPathSegment::Key(key) => {
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(truncate_path(key));
            }
            FieldPathSegment::Index(i) => text.push_str(&format!("[{i}]")),
        }
    }
}

impl JsonDecodeState {
    /// Creates a state that receives the raw JSON of `managedFields`.
    pub(crate) fn splitting_managed_fields() -> Self {
        Self { managed_fields: Some(Cell::default()), ..Self::default() }
    }

    pub(crate) fn deserialize_value<'de, D: Deserializer<'de>>(
        &self,
        deserializer: D,
    ) -> Result<Value, D::Error> {
        JsonValueSeed { state: self, path: None }.deserialize(deserializer)
    }

    pub(crate) fn read_document<'de>(
        &self,
        mut reader: serde_json::Deserializer<impl serde_json::de::Read<'de>>,
    ) -> serde_json::Result<Value> {
        let value = self.deserialize_value(&mut reader)?;
        reader.end()?;
        Ok(value)
    }

    fn record_duplicate(&self, path: &FieldPathNode<'_>) {
        // Repeats of one path count too, which bounds the work of formatting paths.
        let count = self.duplicate_count.get();
        if count >= MAX_DUPLICATES {
            return;
        }
        self.duplicate_count.set(count + 1);

        let mut text = String::new();
        path.write(&mut text);
        let mut duplicates = self.duplicates.borrow_mut();
        if !duplicates.contains(&text) {
            duplicates.push(text);
        }
    }
}

/// Deserializes the JSON value at a given path.
#[derive(Clone, Copy)]
struct JsonValueSeed<'a> {
    state: &'a JsonDecodeState,
    path: Option<&'a FieldPathNode<'a>>,
}

impl<'a> JsonValueSeed<'a> {
    fn child_path(&self, segment: FieldPathSegment<'a>) -> FieldPathNode<'a> {
        FieldPathNode { parent: self.path, segment }
    }

    fn at<'b>(&'b self, path: &'b FieldPathNode<'b>) -> JsonValueSeed<'b> {
        JsonValueSeed { state: self.state, path: Some(path) }
    }
}

impl<'de> DeserializeSeed<'de> for JsonValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, v: bool) -> Result<Value, E> {
        Ok(Value::Bool(v))
    }

    fn visit_i64<E>(self, v: i64) -> Result<Value, E> {
        Ok(v.into())
    }

    fn visit_u64<E>(self, v: u64) -> Result<Value, E> {
        Ok(v.into())
    }

    fn visit_f64<E: serde::de::Error>(self, v: f64) -> Result<Value, E> {
        Number::from_f64(v).map(Value::Number).ok_or_else(|| E::custom("number is not finite"))
    }

    fn visit_str<E: serde::de::Error>(self, v: &str) -> Result<Value, E> {
        spend(MemoryCost::string(v.len()))?;
        Ok(Value::String(v.to_owned()))
    }

    fn visit_string<E: serde::de::Error>(self, v: String) -> Result<Value, E> {
        spend(MemoryCost::string(v.len()))?;
        Ok(Value::String(v))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.deserialize(deserializer)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) =
            items.next_element_seed(self.at(&self.child_path(FieldPathSegment::Index(list.len()))))?
        {
            spend(MemoryCost::item(list.len()))?;
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            spend(MemoryCost::key(map.len(), key.len()))?;
            let slot = map.entry(key);
            let path = self.child_path(FieldPathSegment::Key(slot.key()));

            if let Some(managed_fields) = &self.state.managed_fields
                && path.is_managed_fields()
            {
                let previous = managed_fields.replace(Some(entries.next_value()?));
                if previous.is_some() {
                    self.state.record_duplicate(&path);
                }
                continue;
            }

            // A duplicate is recorded before its value is read, so that duplicates are in document order.
            if matches!(slot, Entry::Occupied(_)) {
                self.state.record_duplicate(&path);
            }
            let value = entries.next_value_seed(self.at(&path))?;
            match slot {
                Entry::Vacant(slot) => {
                    slot.insert(value);
                }
                Entry::Occupied(mut slot) => {
                    slot.insert(value);
                }
            }
        }
        Ok(Value::Object(map))
    }
}
