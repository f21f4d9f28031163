//! Helpers for writing the fields of JSON objects.

use serde_json::{Map, Value, json};

/// Returns the object at `path`, creating it and its parents if they are absent.
pub(super) fn object_at<'v>(value: &'v mut Value, path: &[&str]) -> Option<&'v mut Map<String, Value>> {
    let mut object = object_or_insert(value)?;
    for key in path {
        object = object_or_insert(object.entry(*key).or_insert(Value::Null))?;
    }
    Some(object)
}

/// Returns the value as an object, replacing `null` with an empty one; `None` for any other type.
fn object_or_insert(value: &mut Value) -> Option<&mut Map<String, Value>> {
    if value.is_null() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut()
}

/// Sets a field if it is absent, `null` or the empty string.
pub(super) fn set_default(map: &mut Map<String, Value>, key: &str, default: impl Into<Value>) {
    if map.get(key).is_none_or(|value| value.is_null() || value == "") {
        map.insert(key.to_owned(), default.into());
    }
}

/// Restores a field of `metadata`, `spec` or `status` from the old object.
pub(super) fn restore(new: &mut Value, old: &Value, section: &str, key: &str) {
    let Some(Value::Object(new_section)) = new.get_mut(section) else { return };
    let Some(old_value) = old[section].get(key) else {
        new_section.remove(key);
        return;
    };

    // The values are usually equal, and comparing is cheaper than cloning.
    if new_section.get(key) != Some(old_value) {
        new_section.insert(key.to_owned(), old_value.clone());
    }
}

/// Syncs a singular field with the first item of its plural list, such as `podIP` and `podIPs`. If they
/// differ, the singular field wins, because an older client wrote it. `item_field` is the item's field that holds
/// the value, if items are objects.
pub(super) fn sync_singular_and_plural(
    parent: &mut Map<String, Value>,
    singular: &str,
    plural: &str,
    item_field: Option<&str>,
) {
    let first_item = parent.get(plural).and_then(|list| list.get(0));
    let first = match item_field {
        Some(field) => first_item.and_then(|item| item.get(field)),
        None => first_item,
    };

    match (parent.get(singular), first) {
        (None, Some(first)) if first != "" => {
            let value = first.clone();
            parent.insert(singular.to_owned(), value);
        }
        (Some(given), first) if first != Some(given) => {
            let list = match item_field {
                Some(field) => json!([{field: given}]),
                None => json!([given]),
            };
            parent.insert(plural.to_owned(), list);
        }
        _ => {}
    }
}
