//! Determines a container's AppArmor profile, and whether the host can enforce it.

use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};

use super::{security::pod_security_context, spec::containers};

/// Upstream's rejection reason for a pod whose AppArmor profile cannot be enforced.
pub(crate) const REJECTION_REASON: &str = "AppArmor";

/// Returns a container's AppArmor profile: its own, otherwise the one in the deprecated annotation (which
/// static pods may use), otherwise the pod's.
pub(crate) fn profile(pod: &Pod, container: &Container) -> Option<AppArmorProfile> {
    let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.clone());
    own.or_else(|| profile_from_annotation(pod, &container.name))
        .or_else(|| pod_security_context(pod).app_armor_profile)
}

fn profile_from_annotation(pod: &Pod, container: &str) -> Option<AppArmorProfile> {
    let key = format!("container.apparmor.security.beta.kubernetes.io/{container}");
    let value = pod.metadata.annotations.as_ref()?.get(&key)?;

    let (kind, name) = match value.as_str() {
        "runtime/default" => ("RuntimeDefault", None),
        "unconfined" => ("Unconfined", None),
        other => ("Localhost", Some(other.strip_prefix("localhost/")?)),
    };
    Some(AppArmorProfile { type_: kind.to_owned(), localhost_profile: name.map(str::to_owned) })
}

/// Returns whether a container requests an AppArmor profile other than `Unconfined`.
pub(crate) fn is_requested(pod: &Pod, container: &Container) -> bool {
    profile(pod, container).is_some_and(|profile| profile.type_ != "Unconfined")
}

/// Returns why the host cannot enforce a pod's AppArmor profiles, if it cannot. `enabled` is whether the
/// kernel has AppArmor enabled.
pub(crate) fn rejection_message(pod: &Pod, enabled: bool) -> Option<String> {
    for container in containers(pod) {
        let Some(profile) = profile(pod, &container.spec) else { continue };
        if profile.type_ == "Unconfined" {
            continue;
        }

        if !enabled {
            return Some("Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned());
        }
        let has_name = profile.localhost_profile.is_some_and(|name| !name.trim().is_empty());
        if profile.type_ == "Localhost" && !has_name {
            return Some("Cannot enforce AppArmor: invalid empty AppArmor profile name".to_owned());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(annotations: Value, pod_profile: Value, own: Value, enabled: bool, expected: Option<&str>) {
        let security_context = |profile: Value| json!({"appArmorProfile": profile});
        let spec = json!({"securityContext": security_context(pod_profile), "containers": [{"name": "c", "securityContext": security_context(own)}]});
        let pod = json!({"metadata": {"annotations": annotations}, "spec": spec});
        let found = rejection_message(&serde_json::from_value(pod.clone()).unwrap(), enabled);
        assert_eq!(found, expected.map(|text| format!("Cannot enforce AppArmor: {text}")), "{pod}");
    }

    #[test]
    fn security_unenforceable_apparmor_profile_is_rejected() {
        let absent = Some("AppArmor is not enabled on the host");
        let default = json!({"type": "RuntimeDefault"});
        let unconfined = json!({"type": "Unconfined"});
        let annotation = json!({"container.apparmor.security.beta.kubernetes.io/c": "localhost/x"});
        check(json!({}), Value::Null, Value::Null, false, None);
        check(json!({}), unconfined.clone(), unconfined.clone(), false, None);
        check(json!({}), default.clone(), Value::Null, false, absent);
        check(json!({}), default.clone(), unconfined.clone(), false, None);
        check(json!({}), Value::Null, default.clone(), false, absent);
        check(json!({}), Value::Null, default, true, None);
        check(annotation.clone(), unconfined, Value::Null, false, absent);
        check(annotation, Value::Null, Value::Null, true, None);
        let nameless = json!({"type": "Localhost", "localhostProfile": " "});
        check(json!({}), Value::Null, nameless, true, Some("invalid empty AppArmor profile name"));
    }
}
