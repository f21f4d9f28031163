//! The sizes of values, in bytes and elements.
//!
//! A list that shares nested lists can be far larger than its memory, so counting stops at a limit.

use serde_json::{Map, Value as Json};

use crate::values::value::Value;

/// The size at which counting stops.
const MAX_COUNTED: usize = 20_000_000;
/// The size of a value past that limit. Reading 100 bytes costs one unit, so reading this costs twice the budget.
const OVER_BUDGET_SIZE: usize = 200 * crate::MAX_COST as usize;
/// The size of a list's element, without its contents.
const ELEMENT_SIZE: usize = 10;
/// The size of a map's entry, without its contents.
const ENTRY_SIZE: usize = 20;
/// The number of bytes of a JSON object's key that count as one.
const KEY_BYTES_PER_UNIT: usize = 4;
/// The extra size of a new JSON object, whose first entry allocates room for many.
const OBJECT_SIZE: usize = 100;

/// Returns the size that bounds the cost of comparing a value. Past the limit, it exceeds any cost budget.
pub(crate) fn value_size(value: &Value<'_>) -> usize {
    let mut counter = SizeCounter { remaining: MAX_COUNTED, map_size: compared_map_size };
    match counter.value(value) {
        Some(()) => MAX_COUNTED - counter.remaining,
        None => OVER_BUDGET_SIZE,
    }
}

/// Whether a value is small enough to be copied into JSON, which shares nothing.
pub(crate) fn fits_json(value: &Value<'_>) -> bool {
    SizeCounter { remaining: MAX_COUNTED, map_size: copied_map_size }.value(value).is_some()
}

/// Comparing maps is quadratic: each key is found by a linear scan.
fn compared_map_size(entries: usize) -> usize {
    (ENTRY_SIZE * entries).saturating_mul(entries)
}

fn copied_map_size(entries: usize) -> usize {
    OBJECT_SIZE + ENTRY_SIZE * entries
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
            Value::Optional(Some(inner)) => {
                self.count(1)?;
                self.value(inner)
            }
            Value::List(items) => {
                self.count(ELEMENT_SIZE * items.len())?;
                items.iter().try_for_each(|item| self.value(item))
            }
            Value::Map(entries) => {
                self.count((self.map_size)(entries.len()))?;
                for (key, value) in entries.iter() {
                    self.value(key)?;
                    self.value(value)?;
                }
                Some(())
            }
            Value::Struct(object) => {
                self.count((self.map_size)(object.fields.len()))?;
                for (name, value) in &object.fields {
                    self.count(name.len())?;
                    self.value(value)?;
                }
                Some(())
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
        for (key, value) in map {
            // Keys as short as a label's cost no more than their entry.
            self.count(ENTRY_SIZE.max(key.len() / KEY_BYTES_PER_UNIT))?;
            self.json(value)?;
        }
        Some(())
    }
}
