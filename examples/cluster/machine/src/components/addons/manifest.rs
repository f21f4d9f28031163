//! Turns the documents of a manifest into objects that server-side apply accepts. Does no I/O.

use serde_json::Value;

/// The metadata that ties an export to the object that it was read from.
const SERVER_METADATA: [&str; 8] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];
/// The counters that the cluster maintains. Every resync would reset them.
const COUNTER_ANNOTATIONS: [&str; 2] =
    ["deployment.kubernetes.io/revision", "deprecated.daemonset.template.generation"];

/// Returns whether a document is empty, or only the header of a list, as a failed generator leaves it.
pub(super) fn is_blank(document: &Value) -> bool {
    let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    let has_null_items = document.get("items").is_some_and(Value::is_null);

    document.is_null() || (is_list && has_null_items && document["metadata"]["name"].is_null())
}

/// Returns the objects of a document, which is an object or a list.
pub(super) fn objects(mut document: Value) -> Vec<Value> {
    let kind = document["kind"].as_str().unwrap_or_default();
    let Some(item_kind) = kind.strip_suffix("List").map(str::to_owned) else {
        return vec![without_server_fields(document)];
    };

    // The kind of an ordinary object may end in `List` too.
    let Some(Value::Array(items)) = document.get_mut("items") else {
        return vec![without_server_fields(document)];
    };
    let mut items = std::mem::take(items);

    // The API omits the type from the items of a list such as `ConfigMapList`.
    if !item_kind.is_empty() {
        for item in items.iter_mut().filter_map(Value::as_object_mut) {
            item.entry("kind").or_insert_with(|| item_kind.clone().into());
            item.entry("apiVersion").or_insert_with(|| document["apiVersion"].clone());
        }
    }

    items.into_iter().flat_map(objects).collect()
}

fn without_server_fields(mut object: Value) -> Value {
    remove_keys(&mut object, "/metadata", &SERVER_METADATA);
    remove_keys(&mut object, "/metadata/annotations", &COUNTER_ANNOTATIONS);
    object
}

/// Removes `keys` from the map at the JSON pointer, if there is one.
fn remove_keys(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(Value::Object(map)) = object.pointer_mut(pointer) {
        map.retain(|key, _| !keys.contains(&key.as_str()));
    }
}
