//! Carries over the metadata that an update may omit.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{clear_meta, is_deleting, meta, resource_version_precondition, set_meta};
use serde_json::Value;

use super::ResourceRequestContext;

/// The metadata fields that keep their current value if an update omits them.
const INHERITED_FIELDS: [&str; 5] =
    ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generateName"];

/// Copies omitted system metadata from the current object, and checks the UID precondition.
pub(super) fn inherit_metadata(
    subject: &ResourceRequestContext,
    object: &mut Value,
    current: &Value,
) -> Result<()> {
    let expected_uid = meta(object, "uid");
    let actual_uid = meta(current, "uid");
    if !expected_uid.is_empty() && expected_uid != actual_uid {
        let detail = format!(
            "Precondition failed: UID in precondition: {expected_uid}, UID in object meta: {actual_uid}"
        );
        return Err(Error::Conflict { target: subject.target(), detail });
    }

    if resource_version_precondition(object).is_none() {
        if !subject.kind.rules.lifecycle().unconditional_update {
            return Err(missing_version_error(subject));
        }
        set_meta(object, "resourceVersion", meta(current, "resourceVersion"));
    }

    let current_metadata = &current["metadata"];
    for key in INHERITED_FIELDS {
        let Some(value) = current_metadata.get(key) else { continue };

        // Always keep `creationTimestamp`, since a manifest exported from another cluster has a different one.
        if key == "creationTimestamp" || object["metadata"][key].is_null() {
            set_meta(object, key, value.clone());
        }
    }

    // Only a delete request can start the deletion of an object.
    if !is_deleting(current) {
        clear_meta(object, "deletionGracePeriodSeconds");
        clear_meta(object, "deletionTimestamp");
    }
    Ok(())
}

fn missing_version_error(subject: &ResourceRequestContext) -> Error {
    let Target { group, resource, name } = subject.target();
    let errors = vec![FieldError::invalid("metadata.resourceVersion", 0, "must be specified for an update")];
    Error::Invalid { kind: resource, group, name, errors }
}
