//! What selectors can ask of an object, in two allocations.

use kube_api_kinds::kinds::{Kind, SelectableField};
use serde_json::Value;

use super::pick::pick;

/// What every kind is indexed by.
const META: [&str; 3] = ["/metadata/labels", "/metadata/namespace", "/metadata/name"];

/// Texts one behind the other: namespace, name, the selectable fields in the order of the kind's row, and the key and the value of each
/// label.
#[derive(Debug, Clone)]
pub(super) struct Selectable {
    texts: Box<str>,
    ends: Box<[u32]>,
    first_label: usize,
}

impl Selectable {
    pub(super) fn read(kind: &Kind, stored: &[u8]) -> serde_json::Result<Self> {
        let fields = kind.fields.iter().map(|field| field.pointer.as_ref());
        let stand_ins = kind.fields.iter().filter_map(SelectableField::stand_in);
        let pointers: Vec<_> = META.into_iter().chain(fields).chain(stand_ins).collect();
        let mut picked = pick(stored, &pointers)?.into_iter();
        let labels = picked.next().unwrap_or_default();
        let mut next = |absent| text(picked.next().unwrap_or_default(), absent);
        let absent = kind.fields.iter().map(|field| field.stand_in().map_or(&*field.absent, |_| ""));
        let mut own: Vec<String> = ["", ""].into_iter().chain(absent).map(&mut next).collect();
        for (value, field) in own.iter_mut().skip(2).zip(&kind.fields) {
            if let Some(other) = field.stand_in().map(|_| next("")).filter(|_| value.is_empty()) {
                *value = other;
            }
        }
        let labels = labels.as_object().into_iter().flatten();
        let labels = labels.filter_map(|(key, value)| Some([key.as_str(), value.as_str()?])).flatten();
        Ok(Self::of(&own.iter().map(String::as_str).chain(labels).collect::<Vec<_>>(), own.len()))
    }

    fn of(texts: &[&str], first_label: usize) -> Self {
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

/// A value as selectors compare it.
fn text(value: Value, absent: &str) -> String {
    match value {
        Value::String(text) => text,
        Value::Null => absent.into(),
        other => other.to_string(),
    }
}
