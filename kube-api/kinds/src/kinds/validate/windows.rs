//! Validates a pod's `os` field and its Windows-specific options.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, each, is_true, names, text};

/// The maximum lengths of a GMSA credential spec, a domain and a user name, in bytes.
const MAX_CREDENTIALS: usize = 64 * 1024;
const MAX_DOMAIN: usize = 255;
const MAX_USER: usize = 104;

/// Validates the `windowsOptions` of a security context.
pub(super) fn validate_windows_options(errors: &mut ErrorList, options: &Value, path: &FieldPath<'_>) {
    let given = |key: &str| options.field(key).and_then(Value::as_str);
    if let Some(name) = given("gmsaCredentialSpecName") {
        errors.check_format(path, "gmsaCredentialSpecName", name, names::dns1123_subdomain);
    }
    if let Some(credentials) = given("gmsaCredentialSpec") {
        let path = path.child("gmsaCredentialSpec");
        if credentials.is_empty() {
            let detail = "gmsaCredentialSpec cannot be an empty string";
            errors.add(FieldError::invalid(path, credentials, detail));
        } else if credentials.len() > MAX_CREDENTIALS {
            let detail = "gmsaCredentialSpec size must be under 64 KiB";
            errors.add(FieldError::invalid(path, credentials, detail));
        }
    }
    if let Some(name) = given("runAsUserName") {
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
    let (domain, user) = name.split_once('\\').map_or((None, name), |(domain, user)| (Some(domain), user));
    if user.contains('\\') {
        return vec!["runAsUserName cannot contain more than one backslash"];
    }
    let faults = [
        (
            domain.is_some_and(|domain| domain.len() > MAX_DOMAIN),
            "runAsUserName's Domain length must be under 256 characters",
        ),
        (
            domain.is_some_and(|domain| !is_net_bios(domain) && !is_dns(domain)),
            "runAsUserName's Domain doesn't match the NetBios nor the DNS format",
        ),
        (user.is_empty(), "runAsUserName's User cannot be empty"),
        (user.len() > MAX_USER, "runAsUserName's User length must not be longer than 104 characters"),
        (
            !user.is_empty() && user.chars().all(|c| matches!(c, '.' | ' ')),
            "runAsUserName's User cannot contain only periods or spaces",
        ),
        (
            user.contains(|c: char| "\"/\\:;|=,+*?<>@[]".contains(c)),
            "runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]",
        ),
    ];
    faults.into_iter().filter(|(wrong, _)| *wrong).map(|(_, detail)| detail).collect()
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

fn all_containers<'v, 'p>(
    spec: &'v Value,
    path: &'p FieldPath<'p>,
) -> impl Iterator<Item = (FieldPath<'p>, &'v Value)> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    lists.into_iter().flat_map(move |list| each(spec, path, list))
}

/// Validates `hostProcess`: it must apply to all of a pod's containers or to none, and it requires `hostNetwork`.
pub(super) fn validate_host_process(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let host_process_of =
        |parent: &Value| parent.at("/securityContext/windowsOptions/hostProcess")?.as_bool();
    let pod_value = host_process_of(spec);
    let mut any = false;
    let mut all = true;
    for (path, container) in all_containers(spec, path) {
        let container_value = host_process_of(container);
        if let (Some(pod), Some(container_value)) = (pod_value, container_value)
            && pod != container_value
        {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {pod}");
            let path = path.child("securityContext.windowsOptions.hostProcess");
            errors.add(FieldError::invalid(path, container_value, detail));
        }
        let on_host = container_value.or(pod_value) == Some(true);
        any = any || on_host;
        all = all && on_host;
    }
    if !any {
        return;
    }
    if !all {
        let detail =
            "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.add(FieldError::invalid(path, "", detail));
    }
    if !is_true(spec, "hostNetwork") {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.add(FieldError::invalid(path.child("hostNetwork"), false, detail));
    }
}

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

/// Validates `spec.os`, and rejects fields that the named operating system does not support.
pub(super) fn validate_pod_os(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let Some(os) = spec.field("os") else { return };
    let (pod_fields, of_containers, detail): (&[&str], &[&str], _) = match text(os, "name") {
        "" => return errors.add(FieldError::required(path.child("os.name"), "")),
        "linux" => (
            &LINUX_FORBIDDEN_FIELDS,
            &LINUX_FORBIDDEN_FIELDS,
            "windows options cannot be set for a linux pod",
        ),
        "windows" => (
            &WINDOWS_FORBIDDEN_POD_FIELDS,
            &WINDOWS_FORBIDDEN_CONTAINER_FIELDS,
            "cannot be set for a windows pod",
        ),
        other => {
            let systems = ["linux", "windows"];
            return errors.add(FieldError::not_supported(path.child("os"), other, &systems));
        }
    };
    let mut forbid = |parent: &Value, path: &FieldPath<'_>, fields: &[&str]| {
        for field in fields.iter().filter(|field| is_field_set(parent, field)) {
            errors.add(FieldError::forbidden(path.child(field), detail));
        }
    };
    forbid(spec, path, pod_fields);
    all_containers(spec, path).for_each(|(path, container)| forbid(container, &path, of_containers));
}

fn is_field_set(parent: &Value, field: &str) -> bool {
    match field.split('.').try_fold(parent, |parent, name| parent.field(name)) {
        None | Some(Value::Null) => false,
        Some(Value::Bool(false)) => !matches!(field, "hostPID" | "hostIPC"),
        Some(Value::Array(list)) => !list.is_empty(),
        Some(_) => true,
    }
}
