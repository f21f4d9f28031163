//! Applies the API server's validation to static pods, which bypass the API server.

use k8s_openapi::api::core::v1::Pod;
use kube_api::Level;
use kube_api::kinds::Kinds;

/// A [`kube_node::Config::static_pod_validator`] that rejects a pod only if API validation, without admission, fails at both
/// the oldest and the newest supported version. The cluster's version is unknown when static pods start.
///
/// # Errors
/// Returns the field errors as the API server would report them.
pub fn validate(pod: &Pod) -> Result<(), String> {
    validate_at(Level::V1_35, pod).or_else(|_| validate_at(Level::LATEST, pod))
}

fn validate_at(level: Level, pod: &Pod) -> Result<(), String> {
    let kind = Kinds::at(level).find("", "v1", "pods").ok_or("Pod is not a built-in kind")?;
    let mut object = serde_json::to_value(pod).map_err(|error| error.to_string())?;
    kind.default(&mut object);
    kind.prepare_create(&mut object);
    let errors: Vec<String> = kind.validate(&object).iter().map(ToString::to_string).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join(", ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn check(probe: &Value) -> Result<(), String> {
        let container =
            json!({"name": "c", "image": "i", "livenessProbe": probe, "ports": [{"containerPort": 80}]});
        let spec = json!({"hostNetwork": true, "containers": [container]});
        let pod = json!({"metadata": {"name": "a-n1", "namespace": "default", "deletionGracePeriodSeconds": 30}, "spec": spec});
        super::validate(&serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn static_pod_is_defaulted_before_validation() {
        assert_eq!(check(&json!({"httpGet": {"port": 80}})), Ok(()));
        let error = check(&json!({"periodSeconds": 1})).expect_err("no handler");
        assert!(error.starts_with("spec.containers[0].livenessProbe: Required value"), "{error}");
    }
}
