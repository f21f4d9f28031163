//! What an update of a pod may change.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Errors, SPEC, each, gated, items, number, text};

pub(super) fn pod_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (Some(now), Some(then)) = (new.get("spec"), old.get("spec")) else { return Vec::new() };
    if now == then {
        return Vec::new();
    }
    for key in ["containers", "initContainers"] {
        let count = |spec: &Value| spec.get(key).and_then(Value::as_array).map_or(0, Vec::len);
        if count(now) != count(then) {
            let detail = "pod updates may not add or remove containers";
            errors.add(FieldError::forbidden(format!("spec.{key}"), detail));
            return errors.0;
        }
    }
    deadline_update(&mut errors, now, then);
    tolerations_update(&mut errors, now, then);
    gates_update(&mut errors, now, then);
    if !items(then, "schedulingGates").is_empty() {
        gated::narrowed(&mut errors, now, then);
    }
    if masked(now, then) != *then {
        errors.add(FieldError::forbidden(
            "spec",
            "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,\
             `spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
             `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)\n",
        ));
    }
    errors.0
}

fn deadline_update(errors: &mut Errors, now: &Value, then: &Value) {
    const KEY: &str = "activeDeadlineSeconds";
    let path = SPEC.to(KEY);
    match (number(now, KEY), number(then, KEY)) {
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

fn tolerations_update(errors: &mut Errors, now: &Value, then: &Value) {
    let now: BTreeSet<_> = items(now, "tolerations").iter().map(tolerated).collect();
    if items(then, "tolerations").iter().any(|old| !now.contains(&tolerated(old))) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.add(FieldError::forbidden("spec.tolerations", detail));
    }
}

/// What may not change about a toleration: all but its seconds.
pub(super) fn tolerated(toleration: &Value) -> [&str; 4] {
    ["key", "operator", "value", "effect"].map(|field| text(toleration, field))
}

fn gates_update(errors: &mut Errors, now: &Value, then: &Value) {
    let known: BTreeSet<_> = items(then, "schedulingGates").iter().map(|gate| text(gate, "name")).collect();
    for (path, gate) in each(now, SPEC, "schedulingGates") {
        let name = text(gate, "name");
        if !known.contains(name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.add(FieldError::forbidden(path.to("name"), detail));
        }
    }
}

/// The new specification with everything that may change set back.
fn masked(now: &Value, then: &Value) -> Value {
    let mut masked = now.clone();
    for key in ["containers", "initContainers"] {
        let containers = masked.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten();
        for (new, old) in containers.zip(items(then, key)) {
            put(new, old, "image");
        }
    }
    for key in ["activeDeadlineSeconds", "schedulingGates", "tolerations"] {
        put(&mut masked, then, key);
    }
    let grace = "terminationGracePeriodSeconds";
    if number(then, grace).is_some_and(|g| g < 0) && number(now, grace) == Some(1) {
        put(&mut masked, then, grace);
    }
    if !items(then, "schedulingGates").is_empty() {
        gated::set_back(&mut masked, then);
    }
    masked
}

/// Sets a field back to what it was.
pub(super) fn put(new: &mut Value, old: &Value, key: &str) {
    let Value::Object(map) = new else { return };
    match old.get(key) {
        Some(value) => map.insert(key.to_owned(), value.clone()),
        None => map.remove(key),
    };
}
