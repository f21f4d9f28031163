//! The checks of the `restricted` Pod Security Standard, which require pods to drop unneeded privileges.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::PodSecurityViolation;
use super::baseline::{added_capabilities, is_unconfined, unconfined_seccomp, unmasked_proc, volumes};
use super::containers::{
    PodSecurityInput, describe_names, pluralize, quoted, security_context, sorted_unique, uses,
};
use super::standard::PodSecurityCheck;

/// The `restricted` checks, in the order in which violations are reported.
pub(super) const CHECKS: &[PodSecurityCheck] = &[
    PodSecurityCheck {
        id: "allowPrivilegeEscalation",
        since: 8,
        overrides: "",
        check_pod: allow_privilege_escalation,
    },
    PodSecurityCheck {
        id: "capabilities_restricted",
        since: 22,
        overrides: "capabilities",
        check_pod: capabilities,
    },
    PodSecurityCheck {
        id: "procMount_restricted",
        since: 35,
        overrides: "procMount",
        check_pod: |pod, _| unmasked_proc(pod),
    },
    PodSecurityCheck {
        id: "restrictedVolumes",
        since: 0,
        overrides: "hostPathVolumes",
        check_pod: volume_types,
    },
    PodSecurityCheck { id: "runAsNonRoot", since: 0, overrides: "", check_pod: run_as_non_root },
    PodSecurityCheck { id: "runAsUser", since: 23, overrides: "", check_pod: run_as_user },
    PodSecurityCheck {
        id: "seccompProfile_restricted",
        since: 19,
        overrides: "seccompProfile",
        check_pod: seccomp,
    },
];

/// The minor version from which Windows pods are exempt from Linux-only checks.
const WINDOWS_EXEMPT_SINCE: u32 = 25;

fn is_windows_exempt(pod: &PodSecurityInput<'_>, version: u32) -> bool {
    version >= WINDOWS_EXEMPT_SINCE && pod.is_windows()
}

fn allow_privilege_escalation(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let names = pod
        .container_names_where(|container| security_context(container)["allowPrivilegeEscalation"] != false);
    (!names.is_empty() && !is_windows_exempt(pod, version)).then(|| PodSecurityViolation {
        reason: "allowPrivilegeEscalation != false",
        detail: format!(
            "{} must set securityContext.allowPrivilegeEscalation=false",
            describe_names("container", &names)
        ),
    })
}

fn capabilities(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    const ALLOWED_CAPABILITY: &str = "NET_BIND_SERVICE";
    let drops_all = |container: &Value| {
        let dropped = security_context(container).at("/capabilities/drop").and_then(Value::as_array);
        dropped.is_some_and(|dropped| dropped.iter().any(|name| name == "ALL"))
    };
    let missing_drop_all = pod.container_names_where(|container| !drops_all(container));
    let adding = pod.container_names_where(|container| {
        added_capabilities(container).any(|name| name != ALLOWED_CAPABILITY)
    });
    let mut details = Vec::new();
    if !missing_drop_all.is_empty() {
        let subject = describe_names("container", &missing_drop_all);
        details.push(format!("{subject} must set securityContext.capabilities.drop=[\"ALL\"]"));
    }
    if !adding.is_empty() {
        let names = pod
            .containers
            .iter()
            .flat_map(|container| added_capabilities(container))
            .filter(|name| *name != ALLOWED_CAPABILITY);
        let subject = describe_names("container", &adding);
        let names = quoted(&sorted_unique(names));
        details.push(format!("{subject} must not include {names} in securityContext.capabilities.add"));
    }
    (!details.is_empty() && !is_windows_exempt(pod, version))
        .then(|| PodSecurityViolation { reason: "unrestricted capabilities", detail: details.join("; ") })
}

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

fn volume_types(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let is_allowed = |volume: &Value| ALLOWED_VOLUME_TYPES.iter().any(|ty| volume.get(*ty).is_some());
    let bad: Vec<_> = volumes(pod).filter(|(_, volume)| !is_allowed(volume)).collect();
    let names: Vec<&str> = bad.iter().map(|(name, _)| *name).collect();
    let types = sorted_unique(bad.iter().map(|(_, volume)| {
        let fields = volume.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
        fields.into_iter().find(|key| *key != "name").unwrap_or("unknown")
    }));
    (!names.is_empty()).then(|| PodSecurityViolation {
        reason: "restricted volume types",
        detail: format!(
            "{} {} {} {}",
            describe_names("volume", &names),
            uses(names.len()),
            pluralize("restricted volume type", types.len()),
            quoted(&types)
        ),
    })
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
    if security_context(pod.spec)["runAsNonRoot"] == true {
        return None;
    }
    let unset = pod.container_names_where(|container| security_context(container)["runAsNonRoot"] != true);
    (!unset.is_empty()).then(|| PodSecurityViolation {
        reason: REASON,
        detail: format!(
            "pod or {} must set securityContext.runAsNonRoot=true",
            describe_names("container", &unset)
        ),
    })
}

fn run_as_user(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let setters = pod
        .bad_setters(|context| context["runAsUser"] == 0)
        .filter(|_| !pod.is_user_namespace_exempt(version))?;
    Some(PodSecurityViolation {
        reason: "runAsUser=0",
        detail: format!("{setters} must not set runAsUser=0"),
    })
}

fn seccomp(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    if is_windows_exempt(pod, version) {
        return None;
    }
    let has = |context: &Value| context.get("seccompProfile").is_some() && !is_unconfined(context);
    let bad = unconfined_seccomp(pod);
    if bad.is_some() || has(security_context(pod.spec)) {
        return bad;
    }
    let unset = pod.container_names_where(|container| !has(security_context(container)));
    (!unset.is_empty()).then(|| PodSecurityViolation {
        reason: "seccompProfile",
        detail: format!(
            "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
            describe_names("container", &unset)
        ),
    })
}
