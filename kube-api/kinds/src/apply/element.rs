//! Path elements in the `FieldsV1` format, which identify the children of a value.
//!
//! `f:name` is a field of an object, `k:{"name":"a"}` is the list item with these keys, `v:"a"` is the list
//! item with this value, and `i:0` is the list item at this index.

use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::schema::Schema;
use serde::Serializer;
use serde_json::Value;

/// Returns the path element for a field of an object.
pub(super) fn field(name: &str) -> String {
    String::with_capacity(2 + name.len()) + "f:" + name
}

/// Returns the path element for an item of a `set` list; `None` if the item is not a scalar.
pub(super) fn scalar(item: &Value) -> Option<String> {
    match item {
        Value::Null | Value::Array(_) | Value::Object(_) => None,
        Value::Bool(_) | Value::Number(_) | Value::String(_) => Some(format!("v:{item}")),
    }
}

/// Returns the path element for an item of a `map` list. An omitted key takes its default; `None` if the item
/// has no keys at all.
pub(super) fn keyed(item: &Value, keys: &[String], schema: &Schema) -> Option<String> {
    let map = item.as_object()?;
    let mut found: Vec<(&str, &Value)> = Vec::with_capacity(keys.len());
    for key in keys {
        let given = map.get(key).filter(|value| !value.is_null());
        if let Some(value) = given.or_else(|| default_of(schema, key)) {
            found.push((key.as_str(), value));
        }
    }
    if found.is_empty() {
        return None;
    }

    // Path elements are compared as text, so the keys must have one order.
    found.sort_by_key(|(key, _)| *key);

    // Neither step can fail: JSON values always serialize, and the output is UTF-8.
    let mut element = Vec::with_capacity(64);
    element.extend_from_slice(b"k:");
    serde_json::Serializer::new(&mut element).collect_map(found.iter().copied()).ok()?;
    String::from_utf8(element).ok()
}

fn default_of<'s>(schema: &'s Schema, field: &str) -> Option<&'s Value> {
    schema.as_struct()?.property(field)?.schema.default.as_ref()
}

/// Normalizes a path element from a client or another server; `None` if its type prefix is unknown.
pub(super) fn canonical(element: String) -> Option<String> {
    let (ty, rest) = element.split_at_checked(2)?;
    match ty {
        "f:" | "i:" => Some(element),
        // Re-encode a key or value that has escapes or spaces, because Go's JSON encoder escapes more
        // characters than necessary.
        "k:" | "v:" if rest.contains(['\\', ' ']) => {
            decode_embedded_json(rest.as_bytes()).ok().map(|value| format!("{ty}{value}"))
        }
        "k:" | "v:" => Some(element),
        _ => None,
    }
}

/// Formats a path element for error messages: `.name`, `[name="a"]`, `[="a"]`, `[0]`.
pub(super) fn to_display(element: &str) -> String {
    let (ty, rest) = element.split_at_checked(2).unwrap_or(("", element));
    match ty {
        "f:" => format!(".{rest}"),
        "v:" => format!("[={rest}]"),
        "k:" => {
            let keys = decode_embedded_json(rest.as_bytes()).unwrap_or_default();
            let keys: Vec<String> =
                keys.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        _ => format!("[{rest}]"),
    }
}
