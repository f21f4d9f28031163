//! Checks that the runtime supports the isolation that a pod requests. A feature that the runtime does not
//! report blocks the pod, so nothing runs with weaker isolation than requested.

use k8s_openapi::api::core::v1::Pod;

use super::termination::PodRejection;
use super::{
    apparmor,
    security::{has_strict_groups, has_user_namespace},
    spec::PodContainer,
};
use crate::{
    Error, Result,
    seam::{ContainerSecurity, RuntimeCapabilities, SeLinuxLabel, SecurityProfile},
};

/// Returns upstream's rejection reason and message if the pod is for another operating system.
pub(crate) fn os_rejection(pod: &Pod) -> Option<PodRejection> {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os"));
    let field = pod.spec.as_ref().and_then(|spec| spec.os.as_ref());
    let (reason, detail) = match (label, field) {
        (Some(os), _) if os != "linux" => {
            ("PodOSSelectorNodeLabelDoesNotMatch", "the `kubernetes.io/os` label doesn't match node label")
        }
        (_, Some(os)) if os.name != "linux" => ("PodOSNotSupported", "the OS field doesn't match node OS"),
        _ => return None,
    };
    Some(PodRejection::new(reason, format!("Failed to admit pod as {detail}")))
}

/// Returns upstream's rejection reason and message if the runtime does not support the pod's
/// `supplementalGroupsPolicy`.
pub(crate) fn groups_policy_rejection(pod: &Pod, supported: &RuntimeCapabilities) -> Option<PodRejection> {
    let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
    (has_strict_groups(pod) && !supported.strict_groups)
        .then(|| PodRejection::new("SupplementalGroupsPolicyNotSupported", message))
}

/// Checks the pod-level isolation features. `handler` is the handler of the pod's RuntimeClass.
pub(crate) fn check_pod(pod: &Pod, handler: &str, supported: &RuntimeCapabilities) -> Result<()> {
    if !handler.is_empty() && supported.handlers.is_none() {
        return Err(Error::Invalid(format!("RuntimeHandler {handler:?} not supported")));
    }
    if has_user_namespace(pod) && !supported.user_namespaces {
        let subject = match handler {
            "" => "runtime".to_owned(),
            handler => format!("RuntimeClass handler {handler:?}"),
        };
        return Err(Error::Invalid(format!(
            "can't set `spec.hostUsers: false`, {subject} does not support user namespaces"
        )));
    }
    Ok(())
}

/// Checks a container's seccomp profile, AppArmor profile and supplemental groups policy against the
/// runtime's features.
pub(crate) fn check_container(
    pod: &Pod,
    container: &PodContainer,
    security: &ContainerSecurity,
    supported: &RuntimeCapabilities,
) -> Result<()> {
    let unsupported =
        |feature: &str| Err(Error::Invalid(format!("the runtime does not support {feature} profiles")));
    if security.seccomp != SecurityProfile::Unconfined && !security.privileged && !supported.seccomp {
        return unsupported("seccomp");
    }
    if apparmor::is_requested(pod, &container.spec) && !supported.apparmor {
        return unsupported("AppArmor");
    }
    groups_policy_rejection(pod, supported).map_or(Ok(()), |rejection| Err(Error::Invalid(rejection.message)))
}

/// Checks that the runtime can apply a container's SELinux label. The label is ignored on a host without SELinux.
pub(crate) fn check_selinux(
    security: &ContainerSecurity,
    supported: &RuntimeCapabilities,
    enabled: impl FnOnce() -> bool,
) -> Result<()> {
    let is_requested = security.selinux.as_ref().is_some_and(|label| *label != SeLinuxLabel::default());
    match is_requested && !supported.selinux && enabled() {
        true => Err(Error::Invalid("the runtime does not support SELinux labels".to_owned())),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pod::spec::containers;

    fn full_isolation() -> RuntimeCapabilities {
        RuntimeCapabilities {
            seccomp: true,
            apparmor: true,
            handlers: Some(Vec::new()),
            ..RuntimeCapabilities::default()
        }
    }

    fn pod(spec: &Value) -> Pod {
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    #[test]
    fn security_pod_is_rejected_if_runtime_lacks_requested_isolation() {
        let none = RuntimeCapabilities::default;
        for (host_users, handler, supported, expected) in [
            (None, "", none(), ""),
            (Some(true), "", none(), ""),
            (None, "gvisor", full_isolation(), ""),
            (None, "gvisor", none(), "RuntimeHandler \"gvisor\" not supported"),
            (
                Some(false),
                "",
                full_isolation(),
                "can't set `spec.hostUsers: false`, runtime does not support user namespaces",
            ),
        ] {
            let found =
                check_pod(&pod(&json!({"containers": [], "hostUsers": host_users})), handler, &supported);
            assert_eq!(found.err().map(|e| e.to_string()).unwrap_or_default(), expected);
        }
    }

    #[test]
    fn selinux_label_is_rejected_if_enabled_but_unsupported() {
        let mut label = SeLinuxLabel::default();
        label.level = "s0:c1".into();
        let selinux = Some(label);
        let security = ContainerSecurity { selinux, ..ContainerSecurity::default() };
        let applies = RuntimeCapabilities { selinux: true, ..full_isolation() };
        let cases = [(full_isolation(), true), (full_isolation(), false), (applies, true)];
        assert_eq!(
            cases.map(|(supported, enabled)| check_selinux(&security, &supported, || enabled).is_ok()),
            [false, true, true]
        );
    }

    #[test]
    fn security_container_is_rejected_if_runtime_lacks_requested_isolation() {
        for (apparmor, seccomp, privileged, supported, expected) in [
            (Value::Null, SecurityProfile::Unconfined, false, RuntimeCapabilities::default(), ""),
            (Value::Null, SecurityProfile::RuntimeDefault, true, RuntimeCapabilities::default(), ""),
            (Value::Null, SecurityProfile::RuntimeDefault, false, RuntimeCapabilities::default(), "seccomp"),
            (json!({"type": "RuntimeDefault"}), SecurityProfile::RuntimeDefault, false, full_isolation(), ""),
            (
                json!({"type": "RuntimeDefault"}),
                SecurityProfile::Unconfined,
                false,
                RuntimeCapabilities::default(),
                "AppArmor",
            ),
        ] {
            let context = json!({"appArmorProfile": apparmor});
            let pod = pod(&json!({"containers": [{"name": "c", "securityContext": context}]}));
            let security = ContainerSecurity { seccomp, privileged, ..ContainerSecurity::default() };
            let found = check_container(&pod, &containers(&pod)[0], &security, &supported);
            let text = found.err().map(|e| e.to_string()).unwrap_or_default();
            assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{text}");
        }
    }
}
