//! Maintains `managedFields` for creates, updates and patches other than server-side apply.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::compare::FieldChanges;
use super::cross_version::ApiVersions;
use super::managers::{FieldManager, FieldManagers, ObjectChange};
use super::scope::ManagedFieldsScope;
use crate::kinds::{Kind, ResourceOrSubresource};

/// Returns the `managedFields` of a newly created object, as JSON text. The creator takes the fields that it
/// sets from `managers`, the entries that it supplied.
pub fn managed_fields_after_create(
    mut managers: FieldManagers,
    new: &Value,
    kind: &Kind,
    manager: &FieldManager<'_>,
) -> String {
    let scope = ManagedFieldsScope::new(kind, ResourceOrSubresource::MainResource);
    let mut fields = scope.changes(&scope.empty_object(), new).added_or_modified;
    if let Some(metadata) = late_metadata_defaults(kind, new) {
        fields.union_with(scope.changes(&Value::Null, &json!({"metadata": metadata})).added_or_modified);
    }

    managers.0.retain_mut(|entry| entry.release(&[&fields]));
    managers.update_owned(manager, FieldChanges { added_or_modified: fields, ..FieldChanges::default() });
    managers.cap_update_managers();
    managers.into_json()
}

/// Returns the metadata that the creator owns like any default, although it is set only after admission.
fn late_metadata_defaults(kind: &Kind, new: &Value) -> Option<Value> {
    match (kind.group.as_ref(), kind.kind.as_ref()) {
        ("apps", "DaemonSet") => {
            Some(json!({"annotations": {"deprecated.daemonset.template.generation": ""}}))
        }
        ("batch", "Job") if new.at("/metadata/labels").is_none() => {
            Some(json!({"labels": new.at("/spec/template/metadata/labels")?}))
        }
        _ => None,
    }
}

/// Returns the `managedFields` after an update from `old` to `new`: the writing manager takes the changed
/// fields, and removed fields lose their managers.
///
/// An object without `managedFields` stays untracked until the first server-side apply: it predates field
/// tracking, or a client cleared them.
pub fn managed_fields_after_update(
    managers: &str,
    old: &Value,
    new: &Value,
    versions: &ApiVersions<'_>,
    manager: &FieldManager<'_>,
) -> String {
    if managers.is_empty() {
        return String::new();
    }

    // The entries of a custom resource may have to follow a changed schema even if the object is unchanged.
    let changes = versions.scope.changes(old, new);
    if changes.is_empty() && versions.kind.rules.crd_versions().is_none() {
        return managers.to_owned();
    }

    let mut managers = FieldManagers::parse(managers);
    managers.follow_schema_changes(versions);
    let change = ObjectChange { old, new, version: &manager.api_version, changes, versions };
    if change.changes.added_or_modified.is_empty() {
        // The writer gains nothing, so it loses removed fields like any other manager and keeps its timestamp.
        managers.release_changed(&change, None);
    } else {
        // The writer's entry is rebuilt instead, with the time of this write.
        managers.release_changed(&change, Some(manager));
        managers.update_owned(manager, change.changes);
    }

    managers.cap_update_managers();
    managers.into_json()
}
