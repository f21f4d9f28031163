//! The entries of the file, and the arguments that each stands for. Pure.

use std::fmt;

use clap::{Arg, ArgAction};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_saphyr::Spanned;

pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: u64,
    value: Value,
}

struct Entries(Vec<Entry>);

impl<'de> Visitor<'de> for Entries {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of flag names to values")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry::<Spanned<String>, Value>()? {
            self.0.push(Entry { line: key.referenced.line(), key: key.value, value });
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

/// Errors show no lines of the file, which may hold a token. `no` and `on` are texts, as in YAML 1.2.
pub(super) fn entries(text: &str) -> Result<Vec<Entry>, String> {
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    let read =
        serde_saphyr::from_str_with_options::<Option<Entries>>(text.trim_start_matches('\u{feff}'), options);
    Ok(read.map_err(|error| error.to_string())?.map(|entries| entries.0).unwrap_or_default())
}

/// A list has an item for each element, and a map a `key=value` for each entry.
fn items(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Array(list) => list.iter().flat_map(items).collect(),
        Value::Object(map) => {
            map.iter().map(|(key, value)| format!("{key}={}", items(value).join(","))).collect()
        }
        scalar => vec![scalar.to_string()],
    }
}

impl Entry {
    pub(super) fn arguments(&self, arg: &Arg) -> Result<Vec<String>, &'static str> {
        let (items, flag) = (items(&self.value), |item: String| format!("--{}={item}", self.key));
        Ok(match (arg.get_action(), &self.value) {
            _ if items.is_empty() => Vec::new(),
            _ if arg.is_positional() => items,
            (ArgAction::SetTrue, Value::Bool(is_on)) => {
                Vec::from_iter(is_on.then(|| format!("--{}", self.key)))
            }
            (ArgAction::SetTrue, _) => return Err("expected true or false"),
            (ArgAction::Append, _) => items.into_iter().map(flag).collect(),
            _ => vec![flag(items.join(","))],
        })
    }
}
