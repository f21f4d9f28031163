//! Carries over the metadata that an update may omit.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{clear_meta, is_deleting, meta, resource_version_precondition, set_meta};
use serde_json::Value;

use super::ResourceRequestContext;

/// Copies omitted system metadata from the current object, and checks the UID precondition.
pub(super) fn inherit_metadata(
    subject: &ResourceRequestContext,
    object: &mut Value,
    current: &Value,
) -> Result<()> {
    let given = meta(object, "uid").to_owned();
    let actual = meta(current, "uid");
    if !given.is_empty() && given != actual {
        let detail =
            format!("Precondition failed: UID in precondition: {given}, UID in object meta: {actual}");
        return Err(Error::Conflict { target: subject.target(), detail });
    }
    if resource_version_precondition(object).is_none() {
        if !subject.kind.rules.lifecycle().unconditional_update {
            let Target { group, resource, name } = subject.target();
            let errors =
                vec![FieldError::invalid("metadata.resourceVersion", 0, "must be specified for an update")];
            return Err(Error::Invalid { kind: resource, group, name, errors });
        }
        set_meta(object, "resourceVersion", meta(current, "resourceVersion"));
    }
    let before = current.get("metadata");
    for key in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generateName"]
    {
        let absent = object.get("metadata").and_then(|m| m.get(key)).is_none_or(Value::is_null);
        // Always keep `creationTimestamp`, since a manifest exported from another cluster has a different one.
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
