//! Upstream's deviations from RFC 6902 in JSON patches, which scripts and webhooks rely on.

use json_patch::PatchOperation;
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
            if let Some(at) = (items.len() + usize::from(operation["op"] == "add")).checked_add_signed(back) {
                operation["path"] = format!("{parent}/{at}").into();
            }
        }
        _ => {}
    }
    operation
}

/// Returns whether the operation tests a missing field for `null`. Upstream lets that pass, and operators use
/// it to check that an object has no finalizers yet.
pub(super) fn is_null_test_of_missing_field(document: &Value, operation: &PatchOperation) -> bool {
    let PatchOperation::Test(test) = operation else { return false };
    let path = test.path.as_str();
    let parent = path.rsplit_once('/').and_then(|(parent, _)| document.pointer(parent));
    test.value.is_null() && parent.is_some_and(Value::is_object) && document.pointer(path).is_none()
}
