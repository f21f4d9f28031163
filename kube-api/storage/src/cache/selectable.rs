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
        let mut picked = extract_values(stored, &pointers)?.into_iter();
        let labels = picked.next().unwrap_or_default();
        let mut next = |absent| selector_string(picked.next().unwrap_or_default(), absent);
        let absent = kind.fields.iter().map(|field| field.fallback_pointer().map_or(&*field.absent, |_| ""));
        let mut values: Vec<String> = ["", ""].into_iter().chain(absent).map(&mut next).collect();
        for (value, field) in values.iter_mut().skip(2).zip(&kind.fields) {
            if let Some(other) = field.fallback_pointer().map(|_| next("")).filter(|_| value.is_empty()) {
                *value = other;
            }
        }
        let labels = labels.as_object().into_iter().flatten();
        let labels = labels.filter_map(|(key, value)| Some([key.as_str(), value.as_str()?])).flatten();
        Ok(Self::from_strings(
            &values.iter().map(String::as_str).chain(labels).collect::<Vec<_>>(),
            values.len(),
        ))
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
        let [start, end] =
            [at.wrapping_sub(1), at].map(|at| self.ends.get(at).map_or(0, |end| *end as usize));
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
fn selector_string(value: Value, absent: &str) -> String {
    match value {
        Value::String(text) => text,
        Value::Null => absent.into(),
        other => other.to_string(),
    }
}
