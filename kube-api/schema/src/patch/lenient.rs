//! What Kubernetes takes as a JSON patch beyond RFC 6902. Scripts and webhooks rely on all of it.

use json_patch::PatchOperation;
use serde_json::Value;

/// An operation as the standard says it: a missing value is `null`, a field that is not there can be replaced, and a negative index counts
/// from the end.
pub(super) fn strict(document: &Value, mut operation: Value) -> Value {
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

/// Whether it tests for `null` a field that is missing, which passes upstream: so operators see to it that an object has no finalizers yet.
pub(super) fn expects_nothing(document: &Value, operation: &PatchOperation) -> bool {
    let PatchOperation::Test(test) = operation else { return false };
    let path = test.path.as_str();
    let parent = path.rsplit_once('/').and_then(|(parent, _)| document.pointer(parent));
    test.value.is_null() && parent.is_some_and(Value::is_object) && document.pointer(path).is_none()
}
