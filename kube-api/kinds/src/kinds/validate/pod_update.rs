//! Validates pod updates, which may change only a few fields of the spec.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, SPEC, each, items, number, scheduling_gates, text};

pub(super) fn pod_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let (Some(new_spec), Some(old_spec)) = (new.get("spec"), old.get("spec")) else { return Vec::new() };
    if new_spec == old_spec {
        return Vec::new();
    }
    for key in ["containers", "initContainers"] {
        let count = |spec: &Value| spec.get(key).and_then(Value::as_array).map_or(0, Vec::len);
        if count(new_spec) != count(old_spec) {
            let detail = "pod updates may not add or remove containers";
            errors.add(FieldError::forbidden(format!("spec.{key}"), detail));
            return errors.0;
        }
    }
    validate_deadline_update(&mut errors, new_spec, old_spec);
    validate_tolerations_update(&mut errors, new_spec, old_spec);
    validate_scheduling_gates_update(&mut errors, new_spec, old_spec);
    if !items(old_spec, "schedulingGates").is_empty() {
        scheduling_gates::validate_only_narrowed(&mut errors, new_spec, old_spec);
    }
    if mask_mutable_fields(new_spec, old_spec) != *old_spec {
        errors.add(FieldError::forbidden(
            "spec",
            "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,\
             `spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
             `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)\n",
        ));
    }
    errors.0
}

fn validate_deadline_update(errors: &mut ErrorList, new_spec: &Value, old_spec: &Value) {
    const KEY: &str = "activeDeadlineSeconds";
    let path = SPEC.child(KEY);
    match (number(new_spec, KEY), number(old_spec, KEY)) {
        (None, Some(_)) => {
            let detail = "must not update from a positive integer to nil value";
            errors.add(FieldError::invalid(path, Value::Null, detail));
        }
        (Some(new), Some(old)) if new > old => {
            errors.add(FieldError::invalid(path, new, "must be less than or equal to previous value"));
        }
        _ => {}
    }
}

fn validate_tolerations_update(errors: &mut ErrorList, new_spec: &Value, old_spec: &Value) {
    let new_spec: BTreeSet<_> = items(new_spec, "tolerations").iter().map(toleration_identity).collect();
    if items(old_spec, "tolerations").iter().any(|old| !new_spec.contains(&toleration_identity(old))) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.add(FieldError::forbidden("spec.tolerations", detail));
    }
}

/// Returns the immutable fields of a toleration: all except `tolerationSeconds`.
pub(super) fn toleration_identity(toleration: &Value) -> [&str; 4] {
    ["key", "operator", "value", "effect"].map(|field| text(toleration, field))
}

fn validate_scheduling_gates_update(errors: &mut ErrorList, new_spec: &Value, old_spec: &Value) {
    let old_gates: BTreeSet<_> =
        items(old_spec, "schedulingGates").iter().map(|gate| text(gate, "name")).collect();
    for (path, gate) in each(new_spec, SPEC, "schedulingGates") {
        let name = text(gate, "name");
        if !old_gates.contains(name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.add(FieldError::forbidden(path.child("name"), detail));
        }
    }
}

/// Returns the new spec with every mutable field reset to its old value.
fn mask_mutable_fields(new_spec: &Value, old_spec: &Value) -> Value {
    let mut masked = new_spec.clone();
    for key in ["containers", "initContainers"] {
        let containers = masked.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten();
        for (new, old) in containers.zip(items(old_spec, key)) {
            restore_field(new, old, "image");
        }
    }
    for key in ["activeDeadlineSeconds", "schedulingGates", "tolerations"] {
        restore_field(&mut masked, old_spec, key);
    }
    let grace = "terminationGracePeriodSeconds";
    if number(old_spec, grace).is_some_and(|g| g < 0) && number(new_spec, grace) == Some(1) {
        restore_field(&mut masked, old_spec, grace);
    }
    if !items(old_spec, "schedulingGates").is_empty() {
        scheduling_gates::mask_mutable_fields(&mut masked, old_spec);
    }
    masked
}

/// Restores the field `key` to its value in `old`, or removes the field if `old` lacks it.
pub(super) fn restore_field(new: &mut Value, old: &Value, key: &str) {
    let Value::Object(map) = new else { return };
    match old.get(key) {
        Some(value) => map.insert(key.to_owned(), value.clone()),
        None => map.remove(key),
    };
}
