//! Validates security contexts: user and group IDs, seccomp and `AppArmor` profiles, sysctls and host namespaces.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::{FieldError, invalid_struct};
use serde_json::Value;

use super::container::{CONTAINER_LISTS, all_containers};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, JsonLookupExt, each, formats, has_items,
    is_true, items, text, windows,
};

const MAX_ID: i64 = i32::MAX as i64;
pub(super) const ID: FieldConstraint = FieldConstraint::InRange(0, MAX_ID);
const PROFILE_TYPES: &[&str] = &["Localhost", "RuntimeDefault", "Unconfined"];
const MAX_APP_ARMOR_PROFILE_BYTES: usize = 4095;

const SYS_ADMIN: &str = "CAP_SYS_ADMIN";
/// Upstream's message, which spells `capabilities.Add` with the name of the Go field.
const SYS_ADMIN_CONFLICT: &str =
    "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";

/// The JSON pointers to the pod spec, for all kinds that have one.
const POD_SPEC_POINTERS: [&str; 4] =
    ["/spec", "/template/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec"];

/// The fields of a container's `SecurityContext`, in upstream's order.
const SECURITY_CONTEXT_FIELDS: [&str; 12] = [
    "capabilities",
    "privileged",
    "seLinuxOptions",
    "windowsOptions",
    "runAsUser",
    "runAsGroup",
    "runAsNonRoot",
    "readOnlyRootFilesystem",
    "allowPrivilegeEscalation",
    "procMount",
    "seccompProfile",
    "appArmorProfile",
];

const MAX_SYSCTL_LENGTH: usize = 253;
const SYSCTL_PATTERN: &str = r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
/// The sysctls of the IPC namespace, apart from those under `fs.mqueue`.
const IPC_SYSCTLS: [&str; 10] = [
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
    "kernel.shm",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.msg",
];

static IDS: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("fsGroup", ID),
        ("runAsUser", ID),
        ("runAsGroup", ID),
        ("supplementalGroups[]", ID),
    ])
});
static POLICIES: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("fsGroupChangePolicy", FieldConstraint::OneOfIfSet(&["Always", "OnRootMismatch"])),
        ("seccompProfile", FieldConstraint::With(validate_seccomp_profile)),
        ("windowsOptions", FieldConstraint::With(windows::validate_windows_options)),
        ("appArmorProfile", FieldConstraint::With(validate_app_armor_profile)),
        ("supplementalGroupsPolicy", FieldConstraint::OneOfIfSet(&["Merge", "Strict"])),
        ("seLinuxChangePolicy", FieldConstraint::OneOfIfSet(&["MountOption", "Recursive"])),
    ])
});
static CONTAINER: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("runAsUser", ID),
        ("runAsGroup", ID),
        ("procMount", FieldConstraint::OneOfIfSet(&["Default", "Unmasked"])),
        ("seccompProfile", FieldConstraint::With(validate_seccomp_profile)),
        ("windowsOptions", FieldConstraint::With(windows::validate_windows_options)),
        ("appArmorProfile", FieldConstraint::With(validate_app_armor_profile)),
    ])
});

/// Validates the `securityContext` of the pod spec at `path`.
pub(super) fn validate_pod_security_context(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let context = &spec["securityContext"];
    let path = path.child("securityContext");
    IDS.apply(errors, context, &path);
    if is_true(spec, "shareProcessNamespace") && is_true(spec, "hostPID") {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.add(FieldError::invalid(path.child("shareProcessNamespace"), true, detail));
    }
    validate_sysctls(errors, spec, context, &path);
    POLICIES.apply(errors, context, &path);
}

fn is_empty(context: &Value) -> bool {
    context.as_object().is_none_or(serde_json::Map::is_empty)
}

/// Validates a container's `securityContext`. `host_users` is true if the pod uses the host's user namespace.
pub(super) fn validate_container_security_context(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    host_users: bool,
) {
    let Some(context) = container.field("securityContext").filter(|context| !is_empty(context)) else {
        return;
    };
    let path = path.child("securityContext");
    CONTAINER.apply(errors, context, &path);
    if host_users && text(context, "procMount") == "Unmasked" {
        let detail = "`hostUsers` must be false to use `Unmasked`";
        errors.add(FieldError::invalid(path.child("procMount"), "Unmasked", detail));
    }
    if context.field("allowPrivilegeEscalation") != Some(&Value::Bool(false)) {
        return;
    }

    if is_true(context, "privileged") {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
        errors.add(invalid_struct(path, &SECURITY_CONTEXT_FIELDS, context, detail));
    }
    for capability in items(&context["capabilities"], "add") {
        if capability == SYS_ADMIN {
            errors.add(invalid_struct(path, &SECURITY_CONTEXT_FIELDS, context, SYS_ADMIN_CONFLICT));
        }
    }
}

/// Drops the errors about `CAP_SYS_ADMIN` from those of an update, if a container of the old pod or pod template had
/// that capability without explicitly allowing privilege escalation.
pub(super) fn allow_existing_sys_admin(errors: &mut Vec<FieldError>, old: &Value) {
    let mut specs = POD_SPEC_POINTERS.iter().filter_map(|pointer| old.pointer(pointer));
    if specs.any(has_sys_admin_without_escalation) {
        // The error about `privileged` has the same kind and path, and both details start with the security
        // context itself. So only the end of the detail, the constant that it was built from, tells them apart.
        errors.retain(|error| !error.detail.ends_with(SYS_ADMIN_CONFLICT));
    }
}

fn has_sys_admin_without_escalation(spec: &Value) -> bool {
    CONTAINER_LISTS.iter().flat_map(|list| items(spec, list)).any(|container| {
        let context = &container["securityContext"];
        let added = items(&context["capabilities"], "add");
        !is_true(context, "allowPrivilegeEscalation")
            && added.iter().any(|capability| capability == SYS_ADMIN)
    })
}

fn validate_seccomp_profile(errors: &mut ErrorList, profile: &Value, path: &FieldPath<'_>) {
    let at = path.child("localhostProfile");
    validate_profile_type(errors, profile, path, "seccompProfile");
    match (text(profile, "type"), profile.field("localhostProfile")) {
        ("Localhost", None) => {
            errors.add(FieldError::required(at, "must be set when seccomp type is Localhost"));
        }
        ("Localhost", Some(file)) => {
            errors.add_invalid(&at, file, formats::descending_path(file.as_str().unwrap_or_default()));
        }
        (_, Some(_)) => {
            let detail = "can only be set when seccomp type is Localhost";
            errors.add(invalid_struct(at, &["type", "localhostProfile"], profile, detail));
        }
        (_, None) => {}
    }
}

fn validate_app_armor_profile(errors: &mut ErrorList, profile: &Value, path: &FieldPath<'_>) {
    let at = path.child("localhostProfile");
    validate_profile_type(errors, profile, path, "appArmorProfile");
    let name = profile.field("localhostProfile").and_then(Value::as_str);
    match (text(profile, "type"), name) {
        ("Localhost", None | Some("")) => {
            errors.add(FieldError::required(at, "must be set when AppArmor type is Localhost"));
        }
        ("Localhost", Some(name)) => {
            if name.trim() != name {
                let detail = "must not be padded with whitespace";
                errors.add(FieldError::invalid(at, name, detail));
            }
            if name.len() > MAX_APP_ARMOR_PROFILE_BYTES {
                errors.add(FieldError::too_long(at, MAX_APP_ARMOR_PROFILE_BYTES));
            }
        }
        ("RuntimeDefault" | "Unconfined", Some(name)) => {
            errors.add(FieldError::invalid(at, name, "can only be set when AppArmor type is Localhost"));
        }
        _ => {}
    }
}

fn validate_profile_type(errors: &mut ErrorList, profile: &Value, path: &FieldPath<'_>, field: &str) {
    let ty = text(profile, "type");
    let path = path.child("type");
    if ty.is_empty() {
        errors.add(FieldError::required(path, format!("type is required when {field} is set")));
    } else if !PROFILE_TYPES.contains(&ty) {
        errors.add(FieldError::not_supported(path, ty, PROFILE_TYPES));
    }
}

fn validate_sysctls(errors: &mut ErrorList, spec: &Value, context: &Value, path: &FieldPath<'_>) {
    let host_network = is_true(spec, "hostNetwork");
    let host_ipc = is_true(spec, "hostIPC");
    let mut seen = BTreeSet::new();
    for (path, sysctl) in each(context, path, "sysctls") {
        let name = text(sysctl, "name");
        let path = path.child("name");
        if name.is_empty() {
            errors.add(FieldError::required(path, ""));
        } else if !is_sysctl(name) {
            let detail =
                format!("must have at most {MAX_SYSCTL_LENGTH} characters and match regex {SYSCTL_PATTERN}");
            errors.add(FieldError::invalid(path, name, detail));
        } else if !seen.insert(name) {
            errors.add(FieldError::duplicate(path, name));
        }

        // In a namespace that the pod shares with the host, the sysctl would change the host's setting.
        let shared = match sysctl_namespace(name) {
            Some(SysctlNamespace::Network) if host_network => "hostNetwork",
            Some(SysctlNamespace::Ipc) if host_ipc => "hostIPC",
            _ => continue,
        };
        errors.add(FieldError::invalid(path, name, format!("may not be specified when '{shared}' is true")));
    }
}

/// A hand-written matcher for the regex [`SYSCTL_PATTERN`].
fn is_sysctl(name: &str) -> bool {
    name.len() <= MAX_SYSCTL_LENGTH && name.split(['.', '/']).all(formats::is_label_with_underscores)
}

/// Returns a sysctl name with dots as separators.
fn normalize_sysctl(name: &str) -> String {
    // If the first separator is a slash, then only slashes are separators and dots are literal.
    let first_separator = name.chars().find(|c| matches!(c, '.' | '/'));
    if first_separator != Some('/') {
        return name.to_owned();
    }
    name.chars()
        .map(|c| match c {
            '.' => '/',
            '/' => '.',
            other => other,
        })
        .collect()
}

/// A Linux namespace that has its own sysctls.
enum SysctlNamespace {
    Network,
    Ipc,
}

fn sysctl_namespace(name: &str) -> Option<SysctlNamespace> {
    let name = normalize_sysctl(name);
    if name.starts_with("net.") {
        Some(SysctlNamespace::Network)
    } else if IPC_SYSCTLS.contains(&name.as_str()) || name.starts_with("fs.mqueue.") {
        Some(SysctlNamespace::Ipc)
    } else {
        None
    }
}

/// A pod with `hostUsers: false` may not share other host namespaces or use `volumeDevices`.
pub(super) fn validate_host_users(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    if spec.field("hostUsers") != Some(&Value::Bool(false)) {
        return;
    }
    let detail = "when `hostUsers` is false";
    if is_true(spec, "hostNetwork") {
        errors.add(FieldError::forbidden(path.child("hostNetwork"), detail));
    }

    // Upstream reports these two under the names of their Go fields, with a capital `H`.
    if is_true(spec, "hostPID") {
        errors.add(FieldError::forbidden(path.child("HostPID"), detail));
    }
    if is_true(spec, "hostIPC") {
        errors.add(FieldError::forbidden(path.child("HostIPC"), detail));
    }

    for (path, container) in all_containers(spec, path) {
        if has_items(container, "volumeDevices") {
            errors.add(FieldError::forbidden(path.child("volumeDevices"), detail));
        }
    }
}
