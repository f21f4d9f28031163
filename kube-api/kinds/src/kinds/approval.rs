//! The `certificatesigningrequests/approval` subresource, through which a CSR is approved or denied.

use kube_api_schema::object::field_mut;
use serde_json::Value;

use super::Kind;

/// Resets `new` to the old CSR, except for its conditions and metadata.
pub(super) fn prepare_approval_update(kind: &Kind, new: &mut Value, old: &Value) {
    let conditions = new.get_mut("status").and_then(|status| status.get_mut("conditions")).map(Value::take);
    kind.prepare_status_update(new, old);
    let mut status = old.get("status").cloned().unwrap_or_default();
    if let Value::Object(map) = &mut status {
        map.remove("conditions");
    }
    if let Some(conditions) = conditions.filter(|conditions| !conditions.is_null()) {
        kube_api_schema::object::map_mut(&mut status).insert("conditions".to_owned(), conditions);
    }
    *field_mut(new, "status") = std::mem::take(kube_api_schema::object::map_mut(&mut status));
}
