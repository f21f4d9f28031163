//! Accessors for untyped objects.

use serde_json::Value;

/// A cause, and an object that it affects.
pub(super) type Warning = (&'static str, String);

pub(super) fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

pub(super) fn items(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

pub(super) fn is_stored(object: &Value) -> bool {
    !text(&object["metadata"]["resourceVersion"]).is_empty()
}

/// Returns `Kind namespace/name`.
pub(super) fn title(object: &Value) -> String {
    format!("{} {}/{}", text(&object["kind"]), namespace(object), name(object))
}

/// Removes a field of the object at a JSON pointer, and returns it.
pub(super) fn remove(object: &mut Value, pointer: &str, field: &str) -> Option<Value> {
    object.pointer_mut(pointer)?.as_object_mut()?.remove(field)
}

/// Removes what a server has added, so that the object is a new one.
pub(super) fn remove_server_fields(object: &mut Value) {
    for field in ["uid", "resourceVersion", "creationTimestamp", "deletionTimestamp", "managedFields"] {
        remove(object, "/metadata", field);
    }
    remove(object, "", "status");
}
