//! Recognizes a pod template that was stored before some of its fields had defaults. The API server adds new
//! defaults to a workload, but not to its ControllerRevisions.

use crate::workloads::zeros::without_zeros;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube_api_values::image_reference::Reference;
use serde_json::{Map, Value, json};

/// Whether `stored` equals `current`, except for missing fields that have their default in `current`.
pub(super) fn lacks_only_defaults(stored: &PodTemplateSpec, current: &PodTemplateSpec) -> bool {
    is_equivalent("", &json!(without_zeros(stored)), &json!(without_zeros(current)))
}

/// Compares the stored and the current value of a field. For a list item, `field` is the list's name.
fn is_equivalent(field: &str, stored: &Value, current: &Value) -> bool {
    match (stored, current) {
        (Value::Object(stored), Value::Object(current)) => is_equivalent_object(field, stored, current),
        (Value::Array(stored), Value::Array(current)) => {
            stored.len() == current.len()
                && stored.iter().zip(current).all(|(stored, current)| is_equivalent(field, stored, current))
        }
        _ => stored == current,
    }
}

fn is_equivalent_object(field: &str, stored: &Map<String, Value>, current: &Map<String, Value>) -> bool {
    // Defaulting never removes a field.
    if stored.keys().any(|name| !current.contains_key(name)) {
        return false;
    }

    current.iter().all(|(name, value)| match stored.get(name) {
        Some(stored_value) => is_equivalent(name, stored_value, value),
        None => default_value(field, name, stored).as_ref() == Some(value),
    })
}

/// Returns the API server's default for the field `name` within the field `parent`, which may depend on its siblings.
fn default_value(parent: &str, name: &str, siblings: &Map<String, Value>) -> Option<Value> {
    // Fields of the same type have the same defaults.
    let parent = match parent {
        "initContainers" => "containers",
        "livenessProbe" | "readinessProbe" | "startupProbe" => "probe",
        other => other,
    };

    Some(match (parent, name) {
        ("spec", "dnsPolicy") => json!("ClusterFirst"),
        ("spec", "restartPolicy") => json!("Always"),
        ("spec", "schedulerName") => json!("default-scheduler"),
        ("spec", "securityContext") => json!({}),
        ("spec", "serviceAccount") => siblings.get("serviceAccountName")?.clone(),
        ("spec", "serviceAccountName") => siblings.get("serviceAccount")?.clone(),
        ("spec", "terminationGracePeriodSeconds") => json!(30),
        ("spec", "volumeMode") => json!("Filesystem"),
        ("containers", "imagePullPolicy") => json!(pull_policy(siblings.get("image")?.as_str()?)),
        ("containers", "terminationMessagePath") => json!("/dev/termination-log"),
        ("containers", "terminationMessagePolicy") => json!("File"),
        ("image", "pullPolicy") => json!(pull_policy(siblings.get("reference")?.as_str()?)),
        ("ports", "protocol") => json!("TCP"),
        ("probe", "timeoutSeconds" | "successThreshold") => json!(1),
        ("probe", "periodSeconds") => json!(10),
        ("probe", "failureThreshold") => json!(3),
        ("httpGet", "path") => json!("/"),
        ("httpGet", "scheme") => json!("HTTP"),
        ("grpc", "service") => json!(""),
        ("fieldRef", "apiVersion") => json!("v1"),
        ("fileKeyRef", "optional") => json!(false),
        ("secret" | "configMap" | "downwardAPI" | "projected", "defaultMode") => json!(0o644),
        ("serviceAccountToken", "expirationSeconds") => json!(3600),
        _ => return None,
    })
}

/// Returns the default pull policy of an image, which is `Always` if its tag is `latest` or it has no tag or digest.
fn pull_policy(image: &str) -> &'static str {
    if Reference::split(image).is_latest() { "Always" } else { "IfNotPresent" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_may_lack_defaults_but_no_other_values() {
        let template = |extra: &Value| {
            let mut container =
                json!({"name": "c", "image": "host:5000/app", "ports": [{"containerPort": 80}]});
            json_patch::merge(&mut container, extra);
            kube_ctrl_json::from_value(&json!({"spec": {"containers": [container]}})).unwrap()
        };

        for (extra, expected) in [
            (json!({"imagePullPolicy": "Always", "terminationMessagePolicy": "File"}), true),
            (json!({"ports": [{"containerPort": 80, "protocol": "TCP"}]}), true),
            (json!({"imagePullPolicy": "IfNotPresent"}), false),
            (json!({"restartPolicy": "Always"}), false),
            (json!({"ports": null}), false),
        ] {
            assert_eq!(lacks_only_defaults(&template(&json!({})), &template(&extra)), expected, "{extra}");
        }
    }
}
