//! The labels and fields of an object that selectors can match, stored in two allocations.

use kube_api_kinds::kinds::{Kind, SelectableField};
use serde_json::Value;

use super::extract::extract_values;

/// JSON pointers to the metadata that is selectable for every kind.
const METADATA_POINTERS: [&str; 3] = ["/metadata/labels", "/metadata/namespace", "/metadata/name"];
/// The field selector names of the strings that precede the kind's own selectable fields.
const METADATA_FIELDS: [&str; 2] = ["metadata.namespace", "metadata.name"];

/// An object's selectable strings, concatenated: namespace, name, the kind's selectable fields in order, and
/// then each label's key and value. Every cached object has one, so it avoids an allocation for each string.
#[derive(Debug, Clone)]
pub(super) struct SelectableAttributes {
    texts: Box<str>,
    /// The offset in `texts` at which each string ends, and the next one starts.
    ends: Box<[u32]>,
    /// The position of the first label's key among the strings.
    first_label: usize,
}

impl SelectableAttributes {
    /// Extracts the attributes from an object's stored JSON, in a single pass over it.
    pub(super) fn from_stored(kind: &Kind, stored: &[u8]) -> serde_json::Result<Self> {
        let fields = kind.fields.iter().map(|field| field.pointer.as_ref());
        let fallbacks = kind.fields.iter().filter_map(SelectableField::fallback_pointer);
        let pointers: Vec<_> = METADATA_POINTERS.into_iter().chain(fields).chain(fallbacks).collect();

        // The values come in the order of their pointers.
        let mut extracted = extract_values(stored, &pointers)?.into_iter();
        let labels = extracted.next().unwrap_or_default();
        let namespace = selector_string(extracted.next(), "");
        let name = selector_string(extracted.next(), "");

        let mut values = Vec::with_capacity(METADATA_FIELDS.len() + kind.fields.len());
        values.push(namespace);
        values.push(name);
        for field in &kind.fields {
            // The `absent` of a field with a fallback is the fallback's pointer, and not a default value.
            let absent = if field.fallback_pointer().is_some() { "" } else { &field.absent };
            values.push(selector_string(extracted.next(), absent));
        }

        // An empty field takes the value of its fallback. Each fallback is consumed even if it is not needed, so
        // that the later ones stay aligned with their fields.
        for (value, field) in values[METADATA_FIELDS.len()..].iter_mut().zip(&kind.fields) {
            if field.fallback_pointer().is_some() {
                let fallback = extracted.next();
                if value.is_empty() {
                    *value = selector_string(fallback, "");
                }
            }
        }

        let mut texts: Vec<&str> = values.iter().map(String::as_str).collect();
        for (key, value) in labels.as_object().into_iter().flatten() {
            if let Some(value) = value.as_str() {
                texts.extend([key.as_str(), value]);
            }
        }
        Ok(Self::from_strings(&texts, values.len()))
    }

    fn from_strings(texts: &[&str], first_label: usize) -> Self {
        let mut ends = Vec::with_capacity(texts.len());
        let mut end = 0;
        for text in texts {
            end += text.len();
            ends.push(u32::try_from(end).unwrap_or(u32::MAX));
        }
        Self { ends: ends.into(), texts: texts.concat().into(), first_label }
    }

    /// Returns the string at a position, or an empty one if there is none.
    fn nth(&self, at: usize) -> &str {
        // For the first string the index wraps around and is out of range, so that the string starts at 0.
        let start = self.ends.get(at.wrapping_sub(1)).map_or(0, |end| *end as usize);
        let end = self.ends.get(at).map_or(0, |end| *end as usize);
        self.texts.get(start..end).unwrap_or_default()
    }

    /// Iterates over the key and value of each label.
    pub(super) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        (self.first_label..self.ends.len()).step_by(2).map(|at| (self.nth(at), self.nth(at + 1)))
    }

    /// Returns the value of a selectable field, or an empty string if the kind has no such field.
    pub(super) fn field(&self, kind: &Kind, name: &str) -> &str {
        let names = METADATA_FIELDS.into_iter().chain(kind.fields.iter().map(|field| &*field.name));
        names.take(self.first_label).position(|known| known == name).map_or("", |at| self.nth(at))
    }
}

/// Converts a JSON value to the string that field selectors compare.
fn selector_string(value: Option<Value>, absent: &str) -> String {
    match value {
        Some(Value::String(text)) => text,
        Some(Value::Null) | None => absent.into(),
        Some(other) => other.to_string(),
    }
}
