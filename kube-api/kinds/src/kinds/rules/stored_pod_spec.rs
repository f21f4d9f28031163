//! Preserves pod specs and templates that were stored before a default existed.
//!
//! An update applies the current defaults. In a pod template each new default would be a change, which would
//! roll out new pods that the user did not ask for. So a pod spec or template that differs from the stored
//! one only by defaults is left as stored.

use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::schema::FieldValidation;
use serde_json::Value;

use super::{BuiltinRules, KindRules};

/// Restores the old value at the JSON pointer `pointer` if the new value differs from it only by defaults.
pub(super) fn restore_if_only_defaulted(rules: &BuiltinRules, pointer: &str, new: &mut Value, old: &Value) {
    let Some(old_value) = old.at(pointer) else { return };
    if new.at(pointer) == Some(old_value) {
        return;
    }

    // Process the old object like the new one: prune it with the schema, then apply the defaults.
    let mut defaulted = old.clone();
    if let Some(schema) = &rules.schema {
        // Only the pruning matters here. A malformed stored object must not fail the update.
        _ = schema.check(&mut defaulted, &[], FieldValidation::Ignore);
    }
    rules.default(&mut defaulted);

    if let (Some(new_value), Some(defaulted)) = (new.pointer_mut(pointer), defaulted.at(pointer))
        && new_value == defaulted
    {
        new_value.clone_from(old_value);
    }
}
