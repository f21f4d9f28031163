//! Estimates the memory usage of a JSON [`Value`].

use serde_json::{Map, Value};

/// An estimated size: total bytes of memory, and bytes of text in keys and strings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryCost {
    pub(crate) memory: usize,
    pub(crate) text: usize,
}

impl MemoryCost {
    /// The memory cost of one JSON array element, excluding its heap data.
    pub(crate) const ITEM: Self = Self::memory(size_of::<Value>());
    /// The memory cost of one B-tree node of a JSON object. A node has room for 11 fields and is about half full.
    const NODE: Self = Self::memory(640);
    const FIELDS_PER_NODE: usize = 8;

    const fn memory(memory: usize) -> Self {
        Self { memory, text: 0 }
    }

    /// Returns the cost of a string of `length` bytes.
    pub const fn string(length: usize) -> Self {
        Self { memory: length.next_multiple_of(8), text: length }
    }

    /// Returns the cost of pushing onto an array of `length` elements. The first push allocates room for four.
    pub fn item(length: usize) -> Self {
        match length {
            0 => Self::memory(4 * Self::ITEM.memory),
            1..4 => Self::default(),
            _ => Self::ITEM,
        }
    }

    /// Returns the cost of adding a key of `length` bytes to an object with `fields` fields, excluding the value.
    pub fn key(fields: usize, length: usize) -> Self {
        let node = if fields.is_multiple_of(Self::FIELDS_PER_NODE) { Self::NODE } else { Self::default() };
        node + Self::string(length)
    }

    /// Returns the cost of inserting `key` and `value` into `map`.
    pub fn field(map: &Map<String, Value>, key: &str, value: &Value) -> Self {
        Self::key(map.len(), key.len()) + Self::of(value)
    }

    /// Returns the cost of all heap data that a value owns.
    pub fn of(value: &Value) -> Self {
        let zero = Self::default();
        match value {
            Value::String(text) => Self::string(text.len()),
            Value::Array(items) => items.iter().fold(zero, |sum, item| sum + Self::ITEM + Self::of(item)),
            Value::Object(map) => (map.iter().enumerate())
                .fold(zero, |sum, (at, (key, value))| sum + Self::key(at, key.len()) + Self::of(value)),
            _ => zero,
        }
    }

    pub(super) fn checked_sub(self, other: Self) -> Option<Self> {
        Some(Self {
            memory: self.memory.checked_sub(other.memory)?,
            text: self.text.checked_sub(other.text)?,
        })
    }
}

impl std::ops::Add for MemoryCost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { memory: self.memory + other.memory, text: self.text + other.text }
    }
}
