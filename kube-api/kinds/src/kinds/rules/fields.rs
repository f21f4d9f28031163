//! Reading and writing fields of objects.

use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

/// The object at a JSON pointer, made (with everything above it) when it is not there.
pub(super) fn object_at<'v>(
    value: &'v mut Value,
    path: &[&str],
) -> Option<&'v mut serde_json::Map<String, Value>> {
    let mut at = value;
    for key in path {
        if at.is_null() {
            *at = Value::Object(serde_json::Map::new());
        }
        at = at.as_object_mut()?.entry(*key).or_insert(Value::Null);
    }
    if at.is_null() {
        *at = Value::Object(serde_json::Map::new());
    }
    at.as_object_mut()
}

/// Inserts a value where none (or only null or the empty string) is.
pub(super) fn fill(map: &mut serde_json::Map<String, Value>, key: &str, value: impl Into<Value>) {
    if map.get(key).is_none_or(|v| v.is_null() || v == "") {
        map.insert(key.to_owned(), value.into());
    }
}

/// The text at a JSON pointer; empty when there is none.
pub(super) fn text<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.at(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The list at a JSON pointer; empty when there is none.
pub(super) fn list<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    value.at(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Sets a field of the metadata, the specification or the status back to what it was.
pub(super) fn restore(new: &mut Value, old: &Value, part: &str, key: &str) {
    let (Some(Value::Object(now)), then) = (new.get_mut(part), old[part].get(key)) else { return };
    match then {
        Some(then) if now.get(key) == Some(then) => None,
        Some(then) => now.insert(key.to_owned(), then.clone()),
        None => now.remove(key),
    };
}

/// A field that became a list is its first element. Where they differ the field is right: its writer knows no list.
/// `inner`: the field of an element that holds the text, if it is none itself.
pub(super) fn first_of(holder: Option<&mut Value>, (one, all): (&str, &str), inner: Option<&str>) {
    let Some(Value::Object(holder)) = holder else { return };
    let first = holder.get(all).and_then(|all| inner.map_or(all.get(0), |inner| all[0].get(inner)));
    let (key, value) = match (holder.get(one), first) {
        (None, Some(first)) if first != "" => (one, first.clone()),
        (Some(given), first) if first != Some(given) => {
            (all, inner.map_or_else(|| json!([given]), |inner| json!([{inner: given}])))
        }
        _ => return,
    };
    holder.insert(key.to_owned(), value);
}
