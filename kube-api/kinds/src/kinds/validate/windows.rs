//! Validates a pod's `os` field and its Windows-specific options.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::container::all_containers;
use super::{ErrorList, FieldPath, JsonLookupExt, is_true, names, text};

const MAX_CREDENTIAL_SPEC_BYTES: usize = 64 * 1024;
const MAX_DOMAIN_BYTES: usize = 255;
const MAX_USER_BYTES: usize = 104;

/// Pod spec fields that are forbidden when `os.name` is `windows`.
const WINDOWS_FORBIDDEN_POD_FIELDS: [&str; 15] = [
    "securityContext.appArmorProfile",
    "securityContext.seLinuxOptions",
    "hostUsers",
    "hostPID",
    "hostIPC",
    "securityContext.seccompProfile",
    "securityContext.fsGroup",
    "securityContext.fsGroupChangePolicy",
    "securityContext.sysctls",
    "shareProcessNamespace",
    "securityContext.runAsUser",
    "securityContext.runAsGroup",
    "securityContext.supplementalGroups",
    "securityContext.supplementalGroupsPolicy",
    "securityContext.seLinuxChangePolicy",
];
const WINDOWS_FORBIDDEN_CONTAINER_FIELDS: [&str; 10] = [
    "securityContext.appArmorProfile",
    "securityContext.seLinuxOptions",
    "securityContext.seccompProfile",
    "securityContext.capabilities",
    "securityContext.readOnlyRootFilesystem",
    "securityContext.privileged",
    "securityContext.allowPrivilegeEscalation",
    "securityContext.procMount",
    "securityContext.runAsUser",
    "securityContext.runAsGroup",
];
const LINUX_FORBIDDEN_FIELDS: [&str; 1] = ["securityContext.windowsOptions"];

/// Validates the `windowsOptions` of a security context.
pub(super) fn validate_windows_options(errors: &mut ErrorList, options: &Value, path: &FieldPath<'_>) {
    if let Some(name) = options["gmsaCredentialSpecName"].as_str() {
        errors.check_format(path, "gmsaCredentialSpecName", name, names::dns1123_subdomain);
    }

    if let Some(credentials) = options["gmsaCredentialSpec"].as_str() {
        let path = &path.child("gmsaCredentialSpec");
        if credentials.is_empty() {
            errors.invalid(path, credentials, "gmsaCredentialSpec cannot be an empty string");
        } else if credentials.len() > MAX_CREDENTIAL_SPEC_BYTES {
            errors.invalid(path, credentials, "gmsaCredentialSpec size must be under 64 KiB");
        }
    }

    if let Some(name) = options["runAsUserName"].as_str() {
        for detail in validate_run_as_user_name(name) {
            errors.add(FieldError::invalid(path.child("runAsUserName"), name, detail));
        }
    }
}

/// Returns the errors in a `runAsUserName`, which has the form `DOMAIN\USER` or `USER`.
fn validate_run_as_user_name(name: &str) -> Vec<&'static str> {
    if name.is_empty() {
        return vec!["runAsUserName cannot be an empty string"];
    }
    if name.contains(|c: char| c.is_ascii_control()) {
        return vec!["runAsUserName cannot contain control characters"];
    }

    match name.split_once('\\') {
        None => user_errors(name),
        Some((_, user)) if user.contains('\\') => {
            vec!["runAsUserName cannot contain more than one backslash"]
        }
        Some((domain, user)) => [domain_errors(domain), user_errors(user)].concat(),
    }
}

fn domain_errors(domain: &str) -> Vec<&'static str> {
    let mut messages = Vec::new();
    if domain.len() > MAX_DOMAIN_BYTES {
        messages.push("runAsUserName's Domain length must be under 256 characters");
    }
    if !is_net_bios(domain) && !is_dns(domain) {
        messages.push("runAsUserName's Domain doesn't match the NetBios nor the DNS format");
    }
    messages
}

fn user_errors(user: &str) -> Vec<&'static str> {
    if user.is_empty() {
        return vec!["runAsUserName's User cannot be empty"];
    }

    let mut messages = Vec::new();
    if user.len() > MAX_USER_BYTES {
        messages.push("runAsUserName's User length must not be longer than 104 characters");
    }
    if user.chars().all(|c| matches!(c, '.' | ' ')) {
        messages.push("runAsUserName's User cannot contain only periods or spaces");
    }
    if user.contains(|c: char| "\"/\\:;|=,+*?<>@[]".contains(c)) {
        messages.push("runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]");
    }
    messages
}

fn is_net_bios(domain: &str) -> bool {
    (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(|c: char| "\\/:*?\"<>|".contains(c))
}

fn is_dns(domain: &str) -> bool {
    domain.split('.').all(|label| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    })
}

/// Returns the `hostProcess` option of a pod spec or container.
fn host_process(parent: &Value) -> Option<bool> {
    parent.at("/securityContext/windowsOptions/hostProcess")?.as_bool()
}

/// Validates `hostProcess`: it must apply to all of a pod's containers or to none, and it requires `hostNetwork`.
pub(super) fn validate_host_process(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let pod_value = host_process(spec);
    let mut has_host_process_container = false;
    let mut has_other_container = false;
    for (path, container) in all_containers(spec, path) {
        let container_value = host_process(container);
        if let (Some(pod), Some(container_value)) = (pod_value, container_value)
            && pod != container_value
        {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {pod}");
            let path = path.child("securityContext.windowsOptions.hostProcess");
            errors.add(FieldError::invalid(path, container_value, detail));
        }

        // A container without a value of its own inherits the pod's.
        if container_value.or(pod_value) == Some(true) {
            has_host_process_container = true;
        } else {
            has_other_container = true;
        }
    }

    if !has_host_process_container {
        return;
    }
    if has_other_container {
        let detail =
            "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.add(FieldError::invalid(path, "", detail));
    }
    if !is_true(spec, "hostNetwork") {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.add(FieldError::invalid(path.child("hostNetwork"), false, detail));
    }
}

/// Validates `spec.os`, and rejects fields that the named operating system does not support.
pub(super) fn validate_pod_os(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let Some(os) = spec.field("os") else { return };
    match text(os, "name") {
        "linux" => {
            let detail = "windows options cannot be set for a linux pod";
            forbid_fields(errors, spec, path, &LINUX_FORBIDDEN_FIELDS, detail);
            for (path, container) in all_containers(spec, path) {
                forbid_fields(errors, container, &path, &LINUX_FORBIDDEN_FIELDS, detail);
            }
        }
        "windows" => {
            let detail = "cannot be set for a windows pod";
            forbid_fields(errors, spec, path, &WINDOWS_FORBIDDEN_POD_FIELDS, detail);
            for (path, container) in all_containers(spec, path) {
                forbid_fields(errors, container, &path, &WINDOWS_FORBIDDEN_CONTAINER_FIELDS, detail);
            }
        }
        "" => errors.add(FieldError::required(path.child("os.name"), "")),
        other => errors.add(FieldError::not_supported(path.child("os"), other, &["linux", "windows"])),
    }
}

fn forbid_fields(
    errors: &mut ErrorList,
    parent: &Value,
    path: &FieldPath<'_>,
    fields: &[&str],
    detail: &str,
) {
    for field in fields {
        if is_field_set(parent, field) {
            errors.add(FieldError::forbidden(path.child(field), detail));
        }
    }
}

/// Whether the field at a dotted path is set.
fn is_field_set(parent: &Value, field: &str) -> bool {
    match field.split('.').try_fold(parent, |parent, name| parent.field(name)) {
        None | Some(Value::Null) => false,
        // These two are not pointers upstream, so `false` is the same as unset.
        Some(Value::Bool(false)) => !matches!(field, "hostPID" | "hostIPC"),
        Some(Value::Array(list)) => !list.is_empty(),
        Some(_) => true,
    }
}
