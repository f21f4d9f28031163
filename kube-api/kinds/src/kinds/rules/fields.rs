//! Helpers for reading and writing the fields of JSON objects.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

/// Returns the object at `path`, creating it and its parents if they are absent.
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

/// Sets a field if it is absent, `null` or the empty string.
pub(super) fn set_default(map: &mut serde_json::Map<String, Value>, key: &str, value: impl Into<Value>) {
    if map.get(key).is_none_or(|v| v.is_null() || v == "") {
        map.insert(key.to_owned(), value.into());
    }
}

/// Returns the string at a JSON pointer; empty if there is none.
pub(super) fn text<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.at(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the array at a JSON pointer; empty if there is none.
pub(super) fn list<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    value.at(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Restores a field of `metadata`, `spec` or `status` from the old object.
pub(super) fn restore(new: &mut Value, old: &Value, section: &str, key: &str) {
    let (Some(Value::Object(new_section)), old_value) = (new.get_mut(section), old[section].get(key)) else {
        return;
    };
    match old_value {
        Some(old_value) if new_section.get(key) == Some(old_value) => None,
        Some(old_value) => new_section.insert(key.to_owned(), old_value.clone()),
        None => new_section.remove(key),
    };
}

/// Syncs a singular field with the first item of its plural list, such as `podIP` and `podIPs`. If they
/// differ, the singular field wins, because an older client wrote it. `inner` is the item's field that holds
/// the value, if items are objects.
pub(super) fn sync_singular_and_plural(
    parent: Option<&mut Value>,
    (one, all): (&str, &str),
    inner: Option<&str>,
) {
    let Some(Value::Object(parent)) = parent else { return };
    let first = parent.get(all).and_then(|all| inner.map_or(all.get(0), |inner| all[0].get(inner)));
    let (key, value) = match (parent.get(one), first) {
        (None, Some(first)) if first != "" => (one, first.clone()),
        (Some(given), first) if first != Some(given) => {
            (all, inner.map_or_else(|| json!([given]), |inner| json!([{inner: given}])))
        }
        _ => return,
    };
    parent.insert(key.to_owned(), value);
}
