//! The `certificatesigningrequests/approval` subresource, through which a CSR is approved or denied.

use kube_api_schema::object::field_mut;
use serde_json::Value;

use super::Kind;

/// Resets `new` to the old CSR, except for its conditions and metadata.
pub(super) fn prepare_approval_update(kind: &Kind, new: &mut Value, old: &Value) {
    let conditions = new.pointer_mut("/status/conditions").map_or_default(Value::take);
    kind.prepare_status_update(new, old);

    // An approver may not write the rest of the status, such as the certificate.
    let mut status = old["status"].as_object().cloned().unwrap_or_default();
    if conditions.is_null() {
        status.remove("conditions");
    } else {
        status.insert("conditions".to_owned(), conditions);
    }
    *field_mut(new, "status") = status;
}
