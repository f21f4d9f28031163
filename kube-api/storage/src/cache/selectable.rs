//! The labels and fields of an object that selectors can match, stored in two allocations.

use kube_api_kinds::kinds::{Kind, SelectableField};
use serde_json::Value;

use super::extract::extract_values;

/// JSON pointers to the metadata that is selectable for every kind.
const METADATA_POINTERS: [&str; 3] = ["/metadata/labels", "/metadata/namespace", "/metadata/name"];

/// An object's selectable strings, concatenated: namespace, name, the kind's selectable fields in order, and
/// then each label's key and value.
#[derive(Debug, Clone)]
pub(super) struct SelectableAttributes {
    texts: Box<str>,
    ends: Box<[u32]>,
    first_label: usize,
}

impl SelectableAttributes {
    pub(super) fn from_stored(kind: &Kind, stored: &[u8]) -> serde_json::Result<Self> {
        let fields = kind.fields.iter().map(|field| field.pointer.as_ref());
        let fallbacks = kind.fields.iter().filter_map(SelectableField::fallback_pointer);
        let pointers: Vec<_> = METADATA_POINTERS.into_iter().chain(fields).chain(fallbacks).collect();

        // The values come in the order of their pointers.
        let mut extracted = extract_values(stored, &pointers)?.into_iter();
        let labels = extracted.next().unwrap_or_default();
        let mut values = Vec::with_capacity(2 + kind.fields.len());
        values.push(selector_string(extracted.next(), ""));
        values.push(selector_string(extracted.next(), ""));
        for field in &kind.fields {
            let absent = if field.fallback_pointer().is_some() { "" } else { &field.absent };
            values.push(selector_string(extracted.next(), absent));
        }
        for (value, field) in values[2..].iter_mut().zip(&kind.fields) {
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
        let mut end = 0;
        let ends = texts.iter().map(|text| {
            end += text.len();
            u32::try_from(end).unwrap_or(u32::MAX)
        });
        Self { ends: ends.collect(), texts: texts.concat().into(), first_label }
    }

    fn nth(&self, at: usize) -> &str {
        let start = self.ends.get(at.wrapping_sub(1)).map_or(0, |end| *end as usize);
        let end = self.ends.get(at).map_or(0, |end| *end as usize);
        self.texts.get(start..end).unwrap_or_default()
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        (self.first_label..self.ends.len()).step_by(2).map(|at| (self.nth(at), self.nth(at + 1)))
    }

    pub(super) fn field(&self, kind: &Kind, name: &str) -> &str {
        let names = ["metadata.namespace", "metadata.name"]
            .into_iter()
            .chain(kind.fields.iter().map(|field| &*field.name));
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
