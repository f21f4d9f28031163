//! The checks of the `restricted` Pod Security Standard, which require pods to drop unneeded privileges.

use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::PodSecurityViolation;
use super::baseline::{describe_added_capabilities, unconfined_seccomp, unmasked_proc};
use super::containers::{
    PodSecurityInput, describe_names, pluralize, quoted, security_context, sorted_unique, uses,
};
use super::standard::PodSecurityCheck;

/// The `restricted` checks, in the order in which violations are reported.
pub(super) const CHECKS: &[PodSecurityCheck] = &[
    PodSecurityCheck {
        id: "allowPrivilegeEscalation",
        since: 8,
        overrides: None,
        check_pod: allow_privilege_escalation,
    },
    PodSecurityCheck {
        id: "capabilities_restricted",
        since: 22,
        overrides: Some("capabilities"),
        check_pod: capabilities,
    },
    PodSecurityCheck {
        id: "procMount_restricted",
        since: 35,
        overrides: Some("procMount"),
        check_pod: |pod, _| unmasked_proc(pod),
    },
    PodSecurityCheck {
        id: "restrictedVolumes",
        since: 0,
        overrides: Some("hostPathVolumes"),
        check_pod: volume_types,
    },
    PodSecurityCheck { id: "runAsNonRoot", since: 0, overrides: None, check_pod: run_as_non_root },
    PodSecurityCheck { id: "runAsUser", since: 23, overrides: None, check_pod: run_as_user },
    PodSecurityCheck {
        id: "seccompProfile_restricted",
        since: 19,
        overrides: Some("seccompProfile"),
        check_pod: seccomp,
    },
];

/// The allowed volume types, which expose nothing of the node.
const ALLOWED_VOLUME_TYPES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// The minor version from which Windows pods are exempt from Linux-only checks.
const WINDOWS_EXEMPT_SINCE: u32 = 25;

fn is_windows_exempt(pod: &PodSecurityInput<'_>, version: u32) -> bool {
    version >= WINDOWS_EXEMPT_SINCE && pod.is_windows()
}

fn allow_privilege_escalation(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let names = pod
        .container_names_where(|container| security_context(container)["allowPrivilegeEscalation"] != false);
    if names.is_empty() || is_windows_exempt(pod, version) {
        return None;
    }

    let containers = describe_names("container", &names);
    let detail = format!("{containers} must set securityContext.allowPrivilegeEscalation=false");
    Some(PodSecurityViolation { reason: "allowPrivilegeEscalation != false", detail })
}

fn capabilities(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let mut details = Vec::new();
    let not_dropping = pod.container_names_where(|container| !drops_all_capabilities(container));
    if !not_dropping.is_empty() {
        let containers = describe_names("container", &not_dropping);
        details.push(format!("{containers} must set securityContext.capabilities.drop=[\"ALL\"]"));
    }
    if let Some(detail) = describe_added_capabilities(pod, &["NET_BIND_SERVICE"]) {
        details.push(detail);
    }

    if details.is_empty() || is_windows_exempt(pod, version) {
        return None;
    }
    Some(PodSecurityViolation { reason: "unrestricted capabilities", detail: details.join("; ") })
}

fn drops_all_capabilities(container: &Value) -> bool {
    list(security_context(container), "/capabilities/drop").iter().any(|name| name == "ALL")
}

fn volume_types(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let forbidden: Vec<&Value> = list(pod.spec, "/volumes")
        .iter()
        .filter(|volume| !ALLOWED_VOLUME_TYPES.iter().any(|allowed| volume.get(*allowed).is_some()))
        .collect();
    if forbidden.is_empty() {
        return None;
    }

    let names: Vec<&str> = forbidden.iter().map(|volume| text(volume, "/name")).collect();
    let types = sorted_unique(forbidden.iter().copied().map(volume_type));
    let detail = format!(
        "{} {} {} {}",
        describe_names("volume", &names),
        uses(names.len()),
        pluralize("restricted volume type", types.len()),
        quoted(&types)
    );
    Some(PodSecurityViolation { reason: "restricted volume types", detail })
}

/// Returns the name of a volume's source, which is its only field besides `name`.
fn volume_type(volume: &Value) -> &str {
    let source = volume.as_object().and_then(|fields| fields.keys().find(|key| *key != "name"));
    source.map_or("unknown", String::as_str)
}

fn run_as_non_root(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    const REASON: &str = "runAsNonRoot != true";
    if pod.is_user_namespace_exempt(version) {
        return None;
    }
    if let Some(setters) = pod.bad_setters(|context| context["runAsNonRoot"] == false) {
        let detail = format!("{setters} must not set securityContext.runAsNonRoot=false");
        return Some(PodSecurityViolation { reason: REASON, detail });
    }

    // Containers inherit the pod's setting. Without one, each needs its own.
    if security_context(pod.spec)["runAsNonRoot"] == true {
        return None;
    }
    let unset = pod.container_names_where(|container| security_context(container)["runAsNonRoot"] != true);
    if unset.is_empty() {
        return None;
    }

    let containers = describe_names("container", &unset);
    let detail = format!("pod or {containers} must set securityContext.runAsNonRoot=true");
    Some(PodSecurityViolation { reason: REASON, detail })
}

fn run_as_user(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    if pod.is_user_namespace_exempt(version) {
        return None;
    }

    let setters = pod.bad_setters(|context| context["runAsUser"] == 0)?;
    let detail = format!("{setters} must not set runAsUser=0");
    Some(PodSecurityViolation { reason: "runAsUser=0", detail })
}

fn seccomp(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    if is_windows_exempt(pod, version) {
        return None;
    }
    if let Some(violation) = unconfined_seccomp(pod) {
        return Some(violation);
    }

    // Every profile that is set is allowed at this point. Containers inherit the pod's, or each needs its own.
    if has_seccomp_profile(pod.spec) {
        return None;
    }
    let unset = pod.container_names_where(|container| !has_seccomp_profile(container));
    if unset.is_empty() {
        return None;
    }

    let containers = describe_names("container", &unset);
    let detail = format!(
        "pod or {containers} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\""
    );
    Some(PodSecurityViolation { reason: "seccompProfile", detail })
}

/// Whether a container or a pod spec sets a seccomp profile.
fn has_seccomp_profile(parent: &Value) -> bool {
    security_context(parent).get("seccompProfile").is_some()
}
