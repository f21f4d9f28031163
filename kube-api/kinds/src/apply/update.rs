//! Maintains `managedFields` for creates, updates and patches other than server-side apply.

use serde_json::Value;

use super::managers::{FieldManager, FieldManagers, ObjectChange, VersionedDiffFn};
use super::scope::ManagedFieldsScope;

/// Returns the `managedFields` of a newly created object, as JSON text.
pub fn managed_fields_after_create(
    new: &Value,
    scope: &ManagedFieldsScope,
    manager: &FieldManager<'_>,
) -> String {
    let mut managers = FieldManagers::default();
    managers.set_owned(manager, &scope.changes(&scope.empty_object(), new).added_or_modified);
    managers.into_json()
}

/// Returns the `managedFields` after an update from `old` to `new`: the writing manager takes the changed
/// fields, and removed fields lose their managers.
///
/// An object without `managedFields` stays untracked until the first server-side apply: it predates field
/// tracking, or a client cleared them.
pub fn managed_fields_after_update(
    managers: &str,
    (old, new): (&Value, &Value),
    scope: &ManagedFieldsScope,
    manager: &FieldManager<'_>,
    compare_in_version: VersionedDiffFn<'_>,
) -> String {
    if managers.is_empty() {
        return String::new();
    }
    let changes = scope.changes(old, new);
    if changes.is_empty() {
        return managers.to_owned();
    }
    let mut managers = FieldManagers::parse(managers);
    let change = ObjectChange { old, new, version: &manager.api_version, changes, compare_in_version };
    managers.release_changed(&change, None);
    if !change.changes.added_or_modified.is_empty() {
        managers.add_owned(manager, change.changes.added_or_modified);
    }
    managers.cap_update_managers();
    managers.into_json()
}
