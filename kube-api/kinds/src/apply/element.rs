//! Path elements: what tells the parts of a value apart, in the standard's words.
//!
//! `f:name` is a field of an object, `k:{"name":"a"}` the item of a list with these keys, `v:"a"` the item that is this value, and `i:0`
//! the item at this place.

use kube_api_schema::schema::Schema;
use serde::Serializer;
use serde_json::{Map, Value};

/// A field of an object.
pub(super) fn field(name: &str) -> String {
    ["f:", name].concat()
}

/// An item of a list whose items are scalars; anything else is none.
pub(super) fn scalar(item: &Value) -> Option<String> {
    let is_scalar = !matches!(item, Value::Null | Value::Array(_) | Value::Object(_));
    is_scalar.then(|| format!("v:{item}"))
}

/// An item of a list whose items have keys. A key that is left out has its default; an item without any has no name.
pub(super) fn keyed(item: &Value, keys: &[String], schema: &Schema) -> Option<String> {
    let map = item.as_object()?;
    let default = |key: &str| schema.as_struct()?.property(key)?.schema.default.as_ref();
    let value = |key: &str| map.get(key).filter(|value| !value.is_null()).or_else(|| default(key));
    let mut found: Vec<(&str, &Value)> =
        keys.iter().filter_map(|key| Some((key.as_str(), value(key)?))).collect();
    found.sort_by_key(|(key, _)| *key);
    let mut element = Vec::with_capacity(64);
    element.extend_from_slice(b"k:");
    serde_json::Serializer::new(&mut element).collect_map(found.iter().copied()).ok()?;
    String::from_utf8(element).ok().filter(|_| !found.is_empty())
}

/// An element as somebody else wrote it, in the form in which it is written here; `None`: of no known type.
pub(super) fn canonical(element: String) -> Option<String> {
    let (ty, rest) = element.split_at_checked(2)?;
    match ty {
        "f:" | "i:" => Some(element),
        // Go escapes more than it must.
        "k:" | "v:" if rest.contains(['\\', ' ']) => {
            serde_json::from_str::<Value>(rest).ok().map(|value| format!("{ty}{value}"))
        }
        "k:" | "v:" => Some(element),
        _ => None,
    }
}

/// An element as messages show it: `.name`, `[name="a"]`, `[="a"]`, `[0]`.
pub(super) fn shown(element: &str) -> String {
    let (ty, rest) = element.split_at_checked(2).unwrap_or(("", element));
    match ty {
        "f:" => format!(".{rest}"),
        "v:" => format!("[={rest}]"),
        "k:" => {
            let keys: Map<String, Value> = serde_json::from_str(rest).unwrap_or_default();
            let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        _ => format!("[{rest}]"),
    }
}
