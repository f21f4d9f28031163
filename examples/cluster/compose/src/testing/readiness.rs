//! Decides whether an object is ready, or can never become ready.

use serde_json::Value;

use super::report::{items, reason_and_message};

/// The types of condition that mean readiness. Only the first that an object has counts, because `Available`
/// stays true during a rollout.
const READY_CONDITIONS: [&str; 4] = ["Ready", "Available", "Established", "Complete"];

pub(super) fn is_ready(object: &Value) -> bool {
    let metadata = &object["metadata"];
    let status = &object["status"];
    // Operators record the generation that they have seen in the status, or in each condition.
    let is_current = |part: &Value| {
        part["observedGeneration"].is_null() || part["observedGeneration"] == metadata["generation"]
    };
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let all = |desired: i64, fields: &[&str]| {
        count("observedGeneration") > 0 && fields.iter().all(|field| count(field) == desired)
    };
    let replicas = object["spec"]["replicas"].as_i64().unwrap_or(1);
    let condition = READY_CONDITIONS
        .into_iter()
        .find_map(|name| items(&status["conditions"]).iter().find(|condition| condition["type"] == name));
    is_current(status)
        && metadata["deletionTimestamp"].is_null()
        && match built_in_kind(object) {
            "Deployment" | "StatefulSet" => all(replicas, &["replicas", "updatedReplicas", "readyReplicas"]),
            "ReplicaSet" | "ReplicationController" => all(replicas, &["replicas", "readyReplicas"]),
            "DaemonSet" => all(count("desiredNumberScheduled"), &["updatedNumberScheduled", "numberReady"]),
            "PersistentVolumeClaim" | "PersistentVolume" => status["phase"] == "Bound",
            _ => condition.is_some_and(|condition| condition["status"] == "True" && is_current(condition)),
        }
}

/// Returns why an object can never become ready. An object that is being deleted, and a pod that has an
/// owner, may be replaced under the same name.
pub(super) fn terminal_failure(object: &Value) -> Option<String> {
    let metadata = &object["metadata"];
    let status = &object["status"];
    let is_failed = |condition: &&Value| condition["type"] == "Failed" && condition["status"] == "True";
    match built_in_kind(object) {
        _ if !metadata["deletionTimestamp"].is_null() => None,
        "Job" => items(&status["conditions"]).iter().find(is_failed).map(reason_and_message),
        "Pod" if items(&metadata["ownerReferences"]).is_empty() => {
            let phase = status["phase"].as_str().filter(|phase| matches!(*phase, "Succeeded" | "Failed"))?;
            Some(format!("its phase is {phase}"))
        }
        _ => None,
    }
}

/// Returns the kind of a built-in workload or core object, and an empty string for other objects.
fn built_in_kind(object: &Value) -> &str {
    let is_built_in = matches!(object["apiVersion"].as_str(), Some("v1" | "apps/v1" | "batch/v1"));
    object["kind"].as_str().filter(|_| is_built_in).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
