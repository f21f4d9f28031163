//! Decides whether an object is ready, or can never become ready.

use kube_api_values::json::{items, text};
use serde_json::{Value, json};

use super::report::{mismatch, reason_and_message};

/// The types of condition that mean readiness. Only the first that an object has counts, because `Available`
/// stays true during a rollout.
const READY_CONDITIONS: [&str; 4] = ["Ready", "Available", "Established", "Complete"];

pub(super) fn is_ready(object: &Value) -> bool {
    unready_field(object).is_none()
}

/// Describes the first field that keeps an object from being ready.
pub(super) fn unready_field(object: &Value) -> Option<String> {
    let status = &object["status"];
    let deletion = &object["metadata"]["deletionTimestamp"];
    if !deletion.is_null() {
        return Some(mismatch("metadata.deletionTimestamp", deletion, &Value::Null));
    }
    if let Some(field) = outdated("status", status, object) {
        return Some(field);
    }

    let replicas = object["spec"]["replicas"].as_i64().unwrap_or(1);
    let scheduled = status["desiredNumberScheduled"].as_i64().unwrap_or(0);
    match built_in_kind(object) {
        Some("Deployment" | "StatefulSet") => {
            wrong_count(status, replicas, &["replicas", "updatedReplicas", "readyReplicas"])
        }
        Some("ReplicaSet" | "ReplicationController") => {
            wrong_count(status, replicas, &["replicas", "readyReplicas"])
        }
        Some("DaemonSet") => wrong_count(status, scheduled, &["updatedNumberScheduled", "numberReady"]),
        Some("PersistentVolumeClaim" | "PersistentVolume") => {
            differs("status.phase", &status["phase"], &json!("Bound"))
        }
        _ => unmet_condition(object),
    }
}

/// Describes the first of the counts `fields` that is not `desired`.
fn wrong_count(status: &Value, desired: i64, fields: &[&str]) -> Option<String> {
    let count = |field: &str| status[field].as_i64().unwrap_or(0);

    // The counts mean nothing until the controller has seen the object.
    if count("observedGeneration") <= 0 {
        return Some("status.observedGeneration is unset".to_owned());
    }
    fields.iter().find_map(|field| differs(&format!("status.{field}"), &json!(count(field)), &json!(desired)))
}

fn unmet_condition(object: &Value) -> Option<String> {
    let conditions = items(&object["status"]["conditions"]);
    for name in READY_CONDITIONS {
        if let Some(condition) = conditions.iter().find(|condition| condition["type"] == name) {
            let path = format!("status.conditions[{name}]");
            if condition["status"] != "True" {
                return Some(mismatch(&format!("{path}.status"), &condition["status"], &json!("True")));
            }
            return outdated(&path, condition, object);
        }
    }
    Some(format!("status.conditions has none of {}", READY_CONDITIONS.join(", ")))
}

/// Operators record the generation that they have seen in the status, or in each condition.
fn outdated(path: &str, part: &Value, object: &Value) -> Option<String> {
    let observed = part.get("observedGeneration").filter(|observed| !observed.is_null())?;
    differs(&format!("{path}.observedGeneration"), observed, &object["metadata"]["generation"])
}

fn differs(path: &str, actual: &Value, expected: &Value) -> Option<String> {
    if actual == expected { None } else { Some(mismatch(path, actual, expected)) }
}

/// Returns why an object can never become ready. An object that is being deleted, and a pod that has an
/// owner, may be replaced under the same name.
pub(super) fn terminal_failure(object: &Value) -> Option<String> {
    let metadata = &object["metadata"];
    let status = &object["status"];
    if !metadata["deletionTimestamp"].is_null() {
        return None;
    }

    match built_in_kind(object)? {
        "Job" => items(&status["conditions"])
            .iter()
            .find(|condition| condition["type"] == "Failed" && condition["status"] == "True")
            .map(reason_and_message),
        "Pod" if items(&metadata["ownerReferences"]).is_empty() => match text(&status["phase"]) {
            phase @ ("Succeeded" | "Failed") => Some(format!("its phase is {phase}")),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the kind of a built-in workload or core object. A custom resource may have a kind of the same name.
fn built_in_kind(object: &Value) -> Option<&str> {
    match text(&object["apiVersion"]) {
        "v1" | "apps/v1" | "batch/v1" => object["kind"].as_str(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_condition_takes_precedence_over_available() {
        for (other, expected) in [
            (json!({"type": "Ready", "status": "False"}), false),
            (json!({"type": "Ready", "status": "True", "observedGeneration": 1}), false),
            (json!({"type": "Degraded", "status": "False"}), true),
        ] {
            let status = json!({"conditions": [{"type": "Available", "status": "True"}, other]});
            let object = json!({"metadata": {"generation": 2}, "status": status});
            assert_eq!(is_ready(&object), expected, "{object}");
        }
    }

    #[test]
    fn unready_field_is_named() {
        let rollout =
            json!({"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "readyReplicas": 1});
        let failing = json!({"conditions": [{"type": "Ready", "status": "False"}]});
        for (kind, status, expected) in [
            ("Deployment", rollout, "status.readyReplicas is 1, expected 3"),
            ("Deployment", json!({"observedGeneration": 1}), "status.observedGeneration is 1, expected 2"),
            ("Database", failing, r#"status.conditions[Ready].status is "False", expected "True""#),
        ] {
            let object = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"generation": 2},
                "spec": {"replicas": 3}, "status": status});
            assert_eq!(unready_field(&object).unwrap(), expected);
        }
    }

    #[test]
    fn readiness_requires_current_observed_generation() {
        for (in_status, in_condition, expected) in [
            (None, None, true),
            (Some(2), Some(2), true),
            (Some(1), None, false),
            (None, Some(1), false),
            (Some(2), Some(1), false),
        ] {
            let condition = json!({"type": "Ready", "status": "True", "observedGeneration": in_condition});
            let status = json!({"observedGeneration": in_status, "conditions": [condition]});
            assert_eq!(
                is_ready(&json!({"metadata": {"generation": 2}, "status": status})),
                expected,
                "{status}"
            );
        }
    }
}
