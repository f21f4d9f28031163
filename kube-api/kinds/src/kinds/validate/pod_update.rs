//! Validates pod updates, which may change only a few fields of the spec.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, SPEC, each, items, number, scheduling_gates, text};

const IMMUTABLE_SPEC: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
    `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
    `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";
const MAX_DIFF_LINES: usize = 40;
const MAX_VALUE_LENGTH: usize = 1000;

pub(super) fn pod_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let (Some(new_spec), Some(old_spec)) = (new.get("spec"), old.get("spec")) else { return Vec::new() };
    if new_spec == old_spec {
        return Vec::new();
    }

    // Containers are compared by position below, which makes sense only for lists of the same length.
    for key in ["containers", "initContainers"] {
        if items(new_spec, key).len() != items(old_spec, key).len() {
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

    let masked = mask_mutable_fields(new_spec, old_spec);
    if masked != *old_spec {
        let mut diff = Vec::new();
        push_diff(&mut diff, "spec", old_spec, &masked);
        errors.add(FieldError::forbidden("spec", format!("{IMMUTABLE_SPEC}\n{}", diff.concat())));
    }
    errors.0
}

/// Adds a line for the old and for the new value of each field that differs. A list of another length is one field.
fn push_diff(lines: &mut Vec<String>, path: &str, old: &Value, new: &Value) {
    if old == new || lines.len() >= MAX_DIFF_LINES {
        return;
    }

    match (old, new) {
        (Value::Object(old_fields), Value::Object(new_fields)) => {
            let keys: BTreeSet<_> = old_fields.keys().chain(new_fields.keys()).collect();
            for key in keys {
                push_diff(lines, &format!("{path}.{key}"), &old[key], &new[key]);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                push_diff(lines, &format!("{path}[{index}]"), old, new);
            }
        }
        _ => {
            push_diff_line(lines, '-', path, old);
            push_diff_line(lines, '+', path, new);
        }
    }
}

fn push_diff_line(lines: &mut Vec<String>, sign: char, path: &str, value: &Value) {
    if !value.is_null() {
        // `Value`'s `Display` ignores the precision, so truncating needs a string.
        let json = value.to_string();
        lines.push(format!("{sign} {path}: {json:.MAX_VALUE_LENGTH$}\n"));
    }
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
    let kept: BTreeSet<_> = items(new_spec, "tolerations").iter().map(toleration_identity).collect();
    if items(old_spec, "tolerations").iter().any(|old| !kept.contains(&toleration_identity(old))) {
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
