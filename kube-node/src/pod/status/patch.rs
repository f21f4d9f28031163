//! Computes the patch that updates a pod's status.

use k8s_openapi::api::core::v1::PodStatus;
use serde_json::{Map, Value, json};

use crate::pod::conditions::is_resize_condition;

/// Returns the strategic merge patch that turns `current` into `desired`, or `None` if nothing differs.
pub(crate) fn status_patch(current: &PodStatus, desired: &PodStatus) -> Option<Value> {
    let current = to_object(current);
    let mut desired = to_object(desired);

    let mut patch = Map::new();
    if let Some(Value::Array(desired)) = desired.remove("conditions") {
        let current = current.get("conditions").and_then(Value::as_array).map_or_default(Vec::as_slice);
        let changed = changed_conditions(current, desired);
        if !changed.is_empty() {
            patch.insert("conditions".to_owned(), Value::Array(changed));
        }
    }

    for key in ["reason", "message"] {
        if current.contains_key(key) && !desired.contains_key(key) {
            patch.insert(key.to_owned(), Value::Null);
        }
    }

    for (key, value) in desired {
        let before = current.get(&key);
        if before == Some(&value) {
            continue;
        }

        let merged_by_ip = matches!(key.as_str(), "podIPs" | "hostIPs") && before.is_some();
        let value = match value {
            // A strategic merge patch merges `podIPs` and `hostIPs` by IP, so these lists must be replaced to
            // drop old entries.
            Value::Array(mut list) if merged_by_ip => {
                list.push(json!({"$patch": "replace"}));
                Value::Array(list)
            }
            other => with_removed_fields(before, other),
        };
        patch.insert(key, value);
    }

    (!patch.is_empty()).then_some(Value::Object(patch))
}

fn to_object(status: &PodStatus) -> Map<String, Value> {
    match serde_json::to_value(status) {
        Ok(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

/// Returns the patch entries for the conditions that have changed.
fn changed_conditions(current: &[Value], desired: Vec<Value>) -> Vec<Value> {
    // Only the conditions of a finished resize are deleted. Any other may belong to another component.
    let mut deletions = Vec::new();
    for kind in current.iter().map(condition_type) {
        if is_resize_condition(kind) && !desired.iter().any(|condition| condition_type(condition) == kind) {
            deletions.push(json!({"type": kind, "$patch": "delete"}));
        }
    }

    let mut changed: Vec<Value> =
        desired.into_iter().filter(|condition| !current.contains(condition)).collect();
    for condition in &mut changed {
        // A merge would keep the fields that a condition no longer has.
        let before = current.iter().find(|before| condition_type(before) == condition_type(condition));
        if let Some(Value::Object(before)) = before
            && let Value::Object(after) = condition
        {
            null_removed_fields(before, after);
        }
    }

    changed.extend(deletions);
    changed
}

fn condition_type(condition: &Value) -> &str {
    condition["type"].as_str().unwrap_or_default()
}

/// Sets the fields that `before` has and `after` lacks to null, in nested objects too.
fn with_removed_fields(before: Option<&Value>, mut after: Value) -> Value {
    if let (Some(Value::Object(before)), Value::Object(fields)) = (before, &mut after) {
        for (key, value) in fields.iter_mut() {
            *value = with_removed_fields(before.get(key), value.take());
        }
        null_removed_fields(before, fields);
    }
    after
}

fn null_removed_fields(before: &Map<String, Value>, after: &mut Map<String, Value>) {
    for key in before.keys() {
        after.entry(key.clone()).or_insert(Value::Null);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(json: Value) -> PodStatus {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn status_patch_nulls_removed_fields() {
        let ready = |message: Option<&str>| {
            let mut condition = json!({"type": "Ready", "status": "False", "reason": "PodFailed"});
            if let Some(message) = message {
                condition["message"] = message.into();
            }
            json!({"phase": "Failed", "conditions": [condition]})
        };
        let mut current = ready(Some("not ready"));
        let desired = ready(None);
        current["reason"] = "Evicted".into();
        let patch = status_patch(&status(current), &status(desired.clone())).unwrap();
        let expected = json!({"reason": null, "conditions": [
            {"type": "Ready", "status": "False", "reason": "PodFailed", "message": null}]});
        assert_eq!(patch, expected);
        assert_eq!(status_patch(&status(desired.clone()), &status(desired)), None);
    }

    #[test]
    fn status_patch_nulls_removed_resources() {
        let limits = |limits: Value| json!({"resources": {"limits": limits}});
        let patch = status_patch(
            &status(limits(json!({"cpu": "1", "memory": "1"}))),
            &status(limits(json!({"cpu": "1"}))),
        );
        assert_eq!(patch, Some(limits(json!({"cpu": "1", "memory": null}))));
    }

    #[test]
    fn status_patch_deletes_resize_conditions_and_keeps_others() {
        let kinds = |kinds: &[&str]| {
            let all: Vec<Value> = kinds.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
            status(json!({"conditions": all}))
        };
        let patch = status_patch(&kinds(&["Ready", "mine", "PodResizeInProgress"]), &kinds(&["Ready"]));
        let expected = json!({"conditions": [{"type": "PodResizeInProgress", "$patch": "delete"}]});
        assert_eq!(patch, Some(expected));
    }
}
