//! Removes the fields that a manager no longer applies, unless another manager also owns them.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::cross_version::ApiVersions;
use super::element;
use super::field_set::FieldSet;
use super::managers::{FieldManagers, ManagedFieldsEntry};
use super::merge::remove;
use super::merge_strategy::MergeStrategy;
use super::owned::{to_field_set, with_declared_ancestors};
use super::scope::ManagedFieldsScope;

/// Fields with their declared ancestors, named as in one API version.
struct VersionedFields<'f> {
    version: &'f str,
    scope: ManagedFieldsScope,
    fields: FieldSet,
}

/// Prunes an object in `version`. `previous` is the applier's entry before this apply.
pub(super) fn prune(
    merged: Value,
    version: &str,
    previous: &ManagedFieldsEntry,
    managers: &FieldManagers,
    versions: &ApiVersions<'_>,
) -> Value {
    let previous = VersionedFields::new(previous, version, versions);
    let mut managed = managed_by_version(managers, version, versions);
    let still_managed = managed.remove(previous.version).map(|same| same.fields).unwrap_or_default();

    let mut released = previous.fields.clone();
    released.subtract(&still_managed);
    if released.is_empty() {
        return merged;
    }

    // First remove everything under the previously applied fields, such as defaults in a list item, except
    // fields that are still managed in any version.
    let shape = previous.scope.shape();
    let whole = versions.convert(merged.clone(), previous.version);
    let mut rest = restore(&whole, &without(&whole, &previous.fields, shape), &still_managed, shape);
    for other in managed.values() {
        let whole = versions.convert(merged.clone(), other.version);
        rest = restore(&whole, &versions.convert(rest, other.version), &other.fields, other.scope.shape());
    }

    // Of the fields that the first step dropped, remove only the previously applied ones: a field that was
    // never owned is removed only together with its parent.
    let mut removed = missing_fields(&whole, &versions.convert(rest, previous.version), shape);
    removed.intersect(&previous.fields);
    if removed.is_empty() {
        return merged;
    }

    let mut pruned = without(&whole, &removed, shape);
    if versions.kind.rules.crd_versions().is_some() {
        keep_emptied(&mut pruned, &removed, shape);
    }
    versions.convert(pruned, version)
}

impl<'f> VersionedFields<'f> {
    /// An entry of a version that no longer exists counts as one of the request's version.
    fn new(entry: &'f ManagedFieldsEntry, request_version: &'f str, versions: &ApiVersions<'_>) -> Self {
        let (version, scope) = if entry.api_version != request_version
            && let Some(scope) = versions.scope_in(&entry.api_version)
        {
            (entry.api_version.as_str(), scope)
        } else {
            (request_version, versions.scope.clone())
        };

        let fields = with_declared_ancestors(&entry.fields(), scope.shape());
        Self { version, scope, fields }
    }
}

fn managed_by_version<'f>(
    managers: &'f FieldManagers,
    request_version: &'f str,
    versions: &ApiVersions<'_>,
) -> BTreeMap<&'f str, VersionedFields<'f>> {
    let mut by_version = BTreeMap::<_, VersionedFields<'_>>::new();
    for entry in &managers.0 {
        let owned = VersionedFields::new(entry, request_version, versions);
        if let Some(all) = by_version.get_mut(owned.version) {
            all.fields.union_with(owned.fields);
        } else {
            by_version.insert(owned.version, owned);
        }
    }
    by_version
}

fn without(object: &Value, fields: &FieldSet, shape: MergeStrategy<'_>) -> Value {
    remove(object.clone(), fields, shape).unwrap_or_default()
}

/// Returns the fields of `whole` that `part` lacks.
fn missing_fields(whole: &Value, part: &Value, shape: MergeStrategy<'_>) -> FieldSet {
    let mut missing = all_fields(whole, shape);
    missing.subtract(&all_fields(part, shape));
    missing
}

fn all_fields(object: &Value, shape: MergeStrategy<'_>) -> FieldSet {
    with_declared_ancestors(&to_field_set(object, shape), shape)
}

/// Returns `part` with the `managed` fields of `whole`.
fn restore(whole: &Value, part: &Value, managed: &FieldSet, shape: MergeStrategy<'_>) -> Value {
    let mut missing = missing_fields(whole, part, shape);
    missing.subtract(managed);

    // No manager owns these, so they would go with the last label, and a converter needs them.
    for pointer in ["/metadata", "/metadata/name", "/metadata/namespace", "/metadata/uid"] {
        missing.subtract(&FieldSet::from_pointer(pointer));
    }
    without(whole, &missing, shape)
}

/// Replaces the `null` that stands for an emptied object or list with an empty one. A custom resource
/// would lose the field, and an empty selector does not mean the same as none.
fn keep_emptied(value: &mut Value, removed: &FieldSet, shape: MergeStrategy<'_>) {
    match (&mut *value, shape) {
        (Value::Null, MergeStrategy::Set | MergeStrategy::Keyed(..)) => *value = Value::Array(Vec::new()),
        (Value::Null, _) => *value = Value::Object(Map::new()),
        (Value::Object(map), _) => {
            for (name, child) in map {
                if let Some(removed) = removed.child(&element::field(name)) {
                    keep_emptied(child, removed, shape.field(name));
                }
            }
        }
        (Value::Array(items), _) => {
            for item in items {
                if let Some(removed) = shape.path_element(item).and_then(|element| removed.child(&element)) {
                    keep_emptied(item, removed, shape.items());
                }
            }
        }
        _ => {}
    }
}
