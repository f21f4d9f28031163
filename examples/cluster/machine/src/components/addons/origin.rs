//! Decides whether an addon has created an object. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde::{Deserialize, Serialize};

use super::apply::FIELD_MANAGER;

/// The origin of an addon's object, which decides whether it may be pruned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Origin {
    /// An earlier release or another machine applied the object first.
    #[default]
    Unknown,
    /// The first apply of the manifest created the object.
    Created,
    /// The object existed before its manifest.
    Adopted,
}

impl Origin {
    /// Returns the origin of an object that is applied for the first time, given its state before that.
    pub(super) fn of(existing: Option<&ObjectMeta>) -> Self {
        match existing {
            None => Self::Created,
            Some(metadata) if is_managed_by_addons_alone(metadata) => Self::Unknown,
            Some(_) => Self::Adopted,
        }
    }
}

/// Returns whether the addon manager is the only field manager of the object's content, or of its metadata if it
/// has no content.
pub(super) fn is_managed_by_addons_alone(metadata: &ObjectMeta) -> bool {
    // Controllers write the status, the scale and annotations of any object, so those do not show its creator.
    let mut entries: Vec<_> = metadata.managed_fields.iter().flatten().collect();
    entries.retain(|entry| entry.subresource.as_deref().is_none_or(str::is_empty));
    if entries.iter().any(|entry| has_content(entry)) {
        entries.retain(|entry| has_content(entry));
    }

    !entries.is_empty() && entries.iter().all(|entry| entry.manager.as_deref() == Some(FIELD_MANAGER))
}

/// Returns whether the entry owns any field outside `metadata` and `status`.
fn has_content(entry: &ManagedFieldsEntry) -> bool {
    let Some(fields) = entry.fields_v1.as_ref().and_then(|fields| fields.0.as_object()) else { return false };
    fields.keys().any(|key| key != "f:metadata" && key != "f:status")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn entry(manager: &str, field: &str) -> Value {
        json!({"manager": manager, "fieldsV1": {field: {}}})
    }

    #[test]
    fn addon_object_is_managed_alone_unless_another_manager_has_content() {
        let scale = json!({"manager": "hpa", "subresource": "scale", "fieldsV1": {"f:spec": {}}});
        for (entries, expected) in [
            (json!([entry(FIELD_MANAGER, "f:data")]), true),
            (json!([entry(FIELD_MANAGER, "f:metadata")]), true),
            (json!([entry(FIELD_MANAGER, "f:spec"), entry("controller", "f:metadata"), scale]), true),
            (json!([entry(FIELD_MANAGER, "f:metadata"), entry("kubectl", "f:data")]), false),
            (json!([entry(FIELD_MANAGER, "f:metadata"), entry("kubectl", "f:metadata")]), false),
            (json!([entry(FIELD_MANAGER, "f:data"), entry("kubectl", "f:data")]), false),
            (json!([]), false),
        ] {
            let metadata: ObjectMeta = serde_json::from_value(json!({"managedFields": entries})).unwrap();
            assert_eq!(is_managed_by_addons_alone(&metadata), expected, "{entries}");
        }
    }
}
