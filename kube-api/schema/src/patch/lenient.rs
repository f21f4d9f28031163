//! Upstream's deviations from RFC 6902 in JSON patches, which scripts and webhooks rely on.

use json_patch::TestOperation;
use serde_json::Value;

/// Rewrites a non-standard JSON patch operation that upstream accepts into an RFC 6902 one: a missing value
/// becomes `null`, `replace` works on a missing field, and a negative index counts from the end.
pub(super) fn normalize_operation(document: &Value, mut operation: Value) -> Value {
    let Some(fields) = operation.as_object_mut() else { return operation };
    fields.entry("value").or_insert(Value::Null);
    let Some((parent, last)) = operation["path"].as_str().and_then(|path| path.rsplit_once('/')) else {
        return operation;
    };
    match (document.pointer(parent), last.parse::<isize>()) {
        (Some(Value::Object(_)), _) if operation["op"] == "replace" => operation["op"] = "add".into(),
        (Some(Value::Array(items)), Ok(back @ ..0)) => {
            // An `add` counts from the end of the grown list, so that -1 appends.
            let length = if operation["op"] == "add" { items.len() + 1 } else { items.len() };
            if let Some(index) = length.checked_add_signed(back) {
                operation["path"] = format!("{parent}/{index}").into();
            }
        }
        _ => {}
    }
    operation
}

/// Evaluates a `test` operation as upstream does. It compares numbers by their spelling, so `1` is not `1.0`.
/// A missing field equals `null`, which operators use to check that an object has no finalizers yet.
pub(super) fn passes_test(document: &Value, test: &TestOperation) -> bool {
    let path = test.path.as_str();
    if let Some(value) = document.pointer(path) {
        return *value == test.value;
    }

    let parent = path.rsplit_once('/').and_then(|(parent, _)| document.pointer(parent));
    test.value.is_null() && parent.is_some_and(Value::is_object)
}
