//! What an update may leave out.

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, given_version, is_deleting, meta, set_meta};
use serde_json::Value;

use super::Subject;

/// What the client need not repeat in an update.
pub(super) fn inherit(subject: &Subject, object: &mut Value, current: &Value) -> Result<()> {
    let (given, actual) = (meta(object, "uid").to_owned(), meta(current, "uid"));
    if !given.is_empty() && given != actual {
        let detail =
            format!("Precondition failed: UID in precondition: {given}, UID in object meta: {actual}");
        return Err(Error::Conflict { target: subject.target(), detail });
    }
    if given_version(object).is_none() {
        let any = subject.kind.strategy.lifecycle().unconditional_update;
        set_meta(object, "resourceVersion", if any { meta(current, "resourceVersion") } else { "" });
    }
    let before = current.get("metadata");
    for key in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generateName"]
    {
        let absent = object.get("metadata").and_then(|m| m.get(key)).is_none_or(Value::is_null);
        // A manifest that was exported elsewhere has another time.
        if let (true, Some(value)) = (absent || key == "creationTimestamp", before.and_then(|m| m.get(key))) {
            set_meta(object, key, value.clone());
        }
    }
    if !is_deleting(current) {
        clear_meta(object, "deletionGracePeriodSeconds");
        clear_meta(object, "deletionTimestamp");
    }
    Ok(())
}
