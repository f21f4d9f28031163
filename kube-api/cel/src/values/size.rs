//! The sizes of values, in bytes and elements.
//!
//! A list that shares nested lists can be far larger than its memory, so counting stops at a limit.

use serde_json::{Map, Value as Json};

use crate::values::value::Value;

const MAX_COUNTED: usize = 20_000_000;
const OVER_BUDGET_SIZE: usize = 200 * crate::MAX_COST as usize;
const ELEMENT_SIZE: usize = 10;
const ENTRY_SIZE: usize = 20;
/// The extra size of a new JSON object, whose first entry allocates room for many.
const OBJECT_SIZE: usize = 100;

/// Returns the size that bounds the cost of comparing a value. Past the limit, it exceeds any cost budget.
pub(crate) fn value_size(value: &Value<'_>) -> usize {
    // Comparing maps is quadratic: each key is found by a linear scan.
    let map_size = |entries: usize| (ENTRY_SIZE * entries).saturating_mul(entries);
    let mut counter = SizeCounter { remaining: MAX_COUNTED, map_size };
    counter.value(value).map_or(OVER_BUDGET_SIZE, |()| MAX_COUNTED - counter.remaining)
}

/// Whether a value is small enough to be copied into JSON, which shares nothing.
pub(crate) fn fits_json(value: &Value<'_>) -> bool {
    let map_size = |entries: usize| OBJECT_SIZE + ENTRY_SIZE * entries;
    SizeCounter { remaining: MAX_COUNTED, map_size }.value(value).is_some()
}

/// Counts down, and returns `None` when nothing remains.
struct SizeCounter {
    remaining: usize,
    /// The size of a map or struct that an expression has built, by its number of entries.
    map_size: fn(usize) -> usize,
}

impl SizeCounter {
    fn count(&mut self, size: usize) -> Option<()> {
        self.remaining = self.remaining.checked_sub(size)?;
        Some(())
    }

    fn value(&mut self, value: &Value<'_>) -> Option<()> {
        match value {
            Value::Text(text) => self.count(text.len()),
            Value::Bytes(bytes) => self.count(bytes.len()),
            Value::Url(url) => self.count(url.len()),
            Value::Version(version) => self.count(version.size()),
            Value::Authorizer(check, _) => self.count(check.size()),
            Value::Decision(decision) => {
                self.count(decision.reason.len() + decision.error.as_ref().map_or(0, String::len))
            }
            Value::Items(list) => self.json_array(list.items),
            Value::Fields(object) => self.json_object(object.map),
            Value::Optional(Some(inner)) => self.count(1).and_then(|()| self.value(inner)),
            Value::List(items) => {
                self.count(ELEMENT_SIZE * items.len())?;
                items.iter().try_for_each(|item| self.value(item))
            }
            Value::Map(entries) => {
                self.count((self.map_size)(entries.len()))?;
                entries.iter().flat_map(|(key, value)| [key, value]).try_for_each(|part| self.value(part))
            }
            Value::Struct(object) => {
                self.count((self.map_size)(object.fields.len()))?;
                object
                    .fields
                    .iter()
                    .try_for_each(|(name, value)| self.count(name.len()).and_then(|()| self.value(value)))
            }
            _ => Some(()),
        }
    }

    fn json(&mut self, json: &Json) -> Option<()> {
        match json {
            Json::String(text) => self.count(text.len()),
            Json::Array(items) => self.json_array(items),
            Json::Object(map) => self.json_object(map),
            _ => self.count(1),
        }
    }

    fn json_array(&mut self, items: &[Json]) -> Option<()> {
        self.count(ELEMENT_SIZE * items.len())?;
        items.iter().try_for_each(|item| self.json(item))
    }

    fn json_object(&mut self, map: &Map<String, Json>) -> Option<()> {
        // Keys as short as a label's cost no more than their entry.
        map.iter().try_for_each(|(key, value)| {
            self.count(ENTRY_SIZE.max(key.len() / 4)).and_then(|()| self.json(value))
        })
    }
}
