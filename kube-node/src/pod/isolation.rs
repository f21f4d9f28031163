//! Isolation that a pod asks for and its runtime has to give. What the runtime does not say that it gives stops the pod: nothing runs with less than
//! was asked for.

use k8s_openapi::api::core::v1::Pod;

use super::{
    apparmor,
    security::{has_own_users, has_strict_groups},
    spec::PodContainer,
};
use crate::{
    Error, Result,
    seam::{ContainerSecurity, Isolation, SeLinuxLabel, SecurityProfile},
};

/// Why a pod is for another operating system, if so: upstream's reason and message.
pub(crate) fn os_refusal(pod: &Pod) -> Option<(&'static str, String)> {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os"));
    let field = pod.spec.as_ref().and_then(|spec| spec.os.as_ref());
    let (reason, why) = match (label, field) {
        (Some(os), _) if os != "linux" => {
            ("PodOSSelectorNodeLabelDoesNotMatch", "the `kubernetes.io/os` label doesn't match node label")
        }
        (_, Some(os)) if os.name != "linux" => ("PodOSNotSupported", "the OS field doesn't match node OS"),
        _ => return None,
    };
    Some((reason, format!("Failed to admit pod as {why}")))
}

/// Why a pod cannot have its `supplementalGroupsPolicy`, if so: upstream's reason and message.
pub(crate) fn groups_refusal(pod: &Pod, given: Isolation) -> Option<(&'static str, String)> {
    let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
    (has_strict_groups(pod) && !given.strict_groups)
        .then(|| ("SupplementalGroupsPolicyNotSupported", message.to_owned()))
}

/// Checks what concerns the whole pod; `handler` is that of its RuntimeClass.
pub(crate) fn check_pod(pod: &Pod, handler: &str, given: Isolation) -> Result<()> {
    if !handler.is_empty() && !given.handlers {
        return Err(Error::Invalid(format!("RuntimeHandler {handler:?} not supported")));
    }
    if has_own_users(pod) && !given.user_namespaces {
        let who = match handler {
            "" => "runtime".to_owned(),
            handler => format!("RuntimeClass handler {handler:?}"),
        };
        return Err(Error::Invalid(format!(
            "can't set `spec.hostUsers: false`, {who} does not support user namespaces"
        )));
    }
    Ok(())
}

/// Checks what concerns one container.
pub(crate) fn check_container(
    pod: &Pod,
    container: &PodContainer,
    security: &ContainerSecurity,
    given: Isolation,
) -> Result<()> {
    let lacks = |what: &str| Err(Error::Invalid(format!("the runtime does not support {what} profiles")));
    if security.seccomp != SecurityProfile::Unconfined && !security.privileged && !given.seccomp {
        return lacks("seccomp");
    }
    if apparmor::is_asked_for(pod, &container.spec) && !given.apparmor {
        return lacks("AppArmor");
    }
    groups_refusal(pod, given).map_or(Ok(()), |(_, message)| Err(Error::Invalid(message)))
}

/// Checks a container's SELinux label, which means nothing where the machine has no SELinux.
pub(crate) fn check_selinux(
    security: &ContainerSecurity,
    given: Isolation,
    enabled: impl FnOnce() -> bool,
) -> Result<()> {
    let is_asked_for = security.selinux.as_ref().is_some_and(|label| *label != SeLinuxLabel::default());
    match is_asked_for && !given.selinux && enabled() {
        true => Err(Error::Invalid("the runtime does not support SELinux labels".to_owned())),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pod::spec::containers;

    fn all() -> Isolation {
        let mut isolation = Isolation::default();
        isolation.seccomp = true;
        isolation.apparmor = true;
        isolation.handlers = true;
        isolation
    }

    fn pod(spec: &Value) -> Pod {
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    #[test]
    fn security_48_a_pod_does_not_run_with_less_than_it_asks_for() {
        let none = Isolation::default();
        for (host_users, handler, given, expected) in [
            (None, "", none, ""),
            (Some(true), "", none, ""),
            (None, "gvisor", all(), ""),
            (None, "gvisor", none, "RuntimeHandler \"gvisor\" not supported"),
            (
                Some(false),
                "",
                all(),
                "can't set `spec.hostUsers: false`, runtime does not support user namespaces",
            ),
        ] {
            let found = check_pod(&pod(&json!({"containers": [], "hostUsers": host_users})), handler, given);
            assert_eq!(found.err().map(|e| e.to_string()).unwrap_or_default(), expected);
        }
    }

    #[test]
    fn a_label_is_refused_where_it_would_count_and_is_not_applied() {
        let mut label = SeLinuxLabel::default();
        label.level = "s0:c1".into();
        let selinux = Some(label);
        let (security, applies) = (ContainerSecurity { selinux, ..ContainerSecurity::default() }, {
            let mut isolation = all();
            isolation.selinux = true;
            isolation
        });
        let cases = [(all(), true), (all(), false), (applies, true)];
        assert_eq!(
            cases.map(|(given, enabled)| check_selinux(&security, given, || enabled).is_ok()),
            [false, true, true]
        );
    }

    #[test]
    fn security_48_a_container_does_not_run_with_less_than_it_asks_for() {
        for (apparmor, seccomp, privileged, given, expected) in [
            (Value::Null, SecurityProfile::Unconfined, false, Isolation::default(), ""),
            (Value::Null, SecurityProfile::RuntimeDefault, true, Isolation::default(), ""),
            (Value::Null, SecurityProfile::RuntimeDefault, false, Isolation::default(), "seccomp"),
            (json!({"type": "RuntimeDefault"}), SecurityProfile::RuntimeDefault, false, all(), ""),
            (
                json!({"type": "RuntimeDefault"}),
                SecurityProfile::Unconfined,
                false,
                Isolation::default(),
                "AppArmor",
            ),
        ] {
            let context = json!({"appArmorProfile": apparmor});
            let pod = pod(&json!({"containers": [{"name": "c", "securityContext": context}]}));
            let security = ContainerSecurity { seccomp, privileged, ..ContainerSecurity::default() };
            let found = check_container(&pod, &containers(&pod)[0], &security, given);
            let text = found.err().map(|e| e.to_string()).unwrap_or_default();
            assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{text}");
        }
    }
}
