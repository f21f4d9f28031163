//! Checks that the runtime supports the isolation that a pod requests. A feature that the runtime does not
//! report blocks the pod, so nothing runs with weaker isolation than requested.

use k8s_openapi::api::core::v1::Pod;

use super::termination::PodRejection;
use super::{
    apparmor,
    security::{has_strict_groups, has_user_namespace, pod_security_context},
    spec::PodContainer,
};
use crate::{
    Error, Result,
    seam::{ContainerLinux, ContainerSecurity, RuntimeCapabilities, SeLinuxLabel, SecurityProfile},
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
    if supported.strict_groups || !has_strict_groups(pod) {
        return None;
    }

    let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
    Some(PodRejection::new("SupplementalGroupsPolicyNotSupported", message))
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
    check_seccomp(security, supported)?;
    if apparmor::is_requested(pod, &container.spec) {
        require_apparmor(supported)?;
    }
    if let Some(rejection) = groups_policy_rejection(pod, supported) {
        return Err(Error::Invalid(rejection.message));
    }
    Ok(())
}

/// Checks that the runtime can apply a container's seccomp profile. A privileged container needs no support.
pub(crate) fn check_seccomp(security: &ContainerSecurity, supported: &RuntimeCapabilities) -> Result<()> {
    if security.seccomp != SecurityProfile::Unconfined && !security.privileged && !supported.seccomp {
        return Err(unsupported_feature("seccomp profiles"));
    }
    Ok(())
}

/// Fails unless the runtime supports AppArmor.
pub(crate) fn require_apparmor(supported: &RuntimeCapabilities) -> Result<()> {
    if !supported.apparmor {
        return Err(unsupported_feature("AppArmor profiles"));
    }
    Ok(())
}

/// Builds the error for a requested feature that the runtime lacks.
pub(crate) fn unsupported_feature(feature: &str) -> Error {
    Error::Invalid(format!("the runtime does not support {feature}"))
}

/// Checks that the runtime enforces a container's user, privilege restrictions and resource limits.
///
/// `user_field` is the field of the spec that asks for a user or a group. `linux` cannot tell, because it also has
/// the users and groups that come from images and volumes.
pub(crate) fn check_runtime_enforces(
    linux: &ContainerLinux,
    user_field: Option<&str>,
    supported: &RuntimeCapabilities,
) -> Result<()> {
    // A simulated runtime starts no process, so it has nothing to confine.
    if supported.simulated {
        return Ok(());
    }

    let ContainerLinux { resources, security } = linux;
    let restriction_field = first_set(&[
        ("readOnlyRootFilesystem", security.readonly_rootfs),
        ("capabilities.drop", !security.capabilities.drop.is_empty()),
        ("allowPrivilegeEscalation: false", security.no_new_privs),
    ]);
    let limit_field = first_set(&[
        ("resources.limits.memory", resources.memory_limit.is_some_and(|bytes| bytes > 0)),
        ("resources.limits.cpu", resources.cpu_quota.is_some_and(|quota| quota > 0)),
    ]);

    require_capability("users", supported.users, user_field)?;
    require_capability("restrictions", supported.restrictions, restriction_field)?;
    require_capability("resource_limits", supported.resource_limits, limit_field)
}

/// Returns the first field of the pod's spec that asks for a user or a group for this container.
pub(crate) fn user_field(pod: &Pod, container: &PodContainer) -> Option<&'static str> {
    let of_pod = pod_security_context(pod);
    let own = container.spec.security_context.clone().unwrap_or_default();
    first_set(&[
        ("runAsUser", own.run_as_user.or(of_pod.run_as_user).is_some()),
        ("runAsGroup", own.run_as_group.or(of_pod.run_as_group).is_some()),
        ("runAsNonRoot", own.run_as_non_root.or(of_pod.run_as_non_root) == Some(true)),
        ("supplementalGroups", of_pod.supplemental_groups.is_some_and(|groups| !groups.is_empty())),
        ("fsGroup", of_pod.fs_group.is_some()),
    ])
}

/// Returns the name of the first field that is set.
pub(crate) fn first_set(fields: &[(&'static str, bool)]) -> Option<&'static str> {
    fields.iter().find(|(_, is_set)| *is_set).map(|(name, _)| *name)
}

/// Fails if `field` asks for a capability that the runtime does not claim.
fn require_capability(capability: &str, is_claimed: bool, field: Option<&str>) -> Result<()> {
    match field {
        Some(field) if !is_claimed => Err(Error::Invalid(format!(
            "the runtime does not support `{field}`: it does not claim the capability `{capability}`"
        ))),
        _ => Ok(()),
    }
}

/// Checks that the runtime can apply a container's SELinux label. The label is ignored on a host without SELinux.
pub(crate) fn check_selinux(
    security: &ContainerSecurity,
    supported: &RuntimeCapabilities,
    enabled: impl FnOnce() -> bool,
) -> Result<()> {
    let is_requested = security.selinux.as_ref().is_some_and(|label| *label != SeLinuxLabel::default());
    if is_requested && !supported.selinux && enabled() {
        return Err(unsupported_feature("SELinux labels"));
    }
    Ok(())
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
    fn security_restriction_needs_its_own_capability_or_a_simulated_runtime() {
        let none = RuntimeCapabilities::default;
        let mut restricted = ContainerLinux::default();
        restricted.security.no_new_privs = true;
        let mut limited = ContainerLinux::default();
        limited.resources.memory_limit = Some(1 << 20);
        let claims = [
            RuntimeCapabilities { users: true, ..none() },
            RuntimeCapabilities { restrictions: true, ..none() },
            RuntimeCapabilities { resource_limits: true, ..none() },
            RuntimeCapabilities { simulated: true, ..none() },
        ];

        for (linux, field, expected) in [
            (ContainerLinux::default(), Some("runAsUser"), [true, false, false, true]),
            (restricted, None, [false, true, false, true]),
            (limited, None, [false, false, true, true]),
        ] {
            let found = claims.each_ref().map(|claim| check_runtime_enforces(&linux, field, claim).is_ok());
            assert_eq!(found, expected, "{linux:?}");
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
