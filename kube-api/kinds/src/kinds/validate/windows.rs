//! Which system a pod's node runs, and what only Windows knows.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Errors, Path, Reach, each, is_true, names, text};

/// The longest credentials, domain and user, in bytes.
const MAX_CREDENTIALS: usize = 64 * 1024;
const MAX_DOMAIN: usize = 255;
const MAX_USER: usize = 104;

/// The `windowsOptions` of a security context.
pub(super) fn options(errors: &mut Errors, options: &Value, path: &Path<'_>) {
    let given = |key: &str| options.field(key).and_then(Value::as_str);
    if let Some(name) = given("gmsaCredentialSpecName") {
        errors.format(path, "gmsaCredentialSpecName", name, names::dns1123_subdomain);
    }
    if let Some(credentials) = given("gmsaCredentialSpec") {
        let path = path.to("gmsaCredentialSpec");
        if credentials.is_empty() {
            let detail = "gmsaCredentialSpec cannot be an empty string";
            errors.add(FieldError::invalid(path, credentials, detail));
        } else if credentials.len() > MAX_CREDENTIALS {
            let detail = "gmsaCredentialSpec size must be under 64 KiB";
            errors.add(FieldError::invalid(path, credentials, detail));
        }
    }
    if let Some(name) = given("runAsUserName") {
        for detail in user(name) {
            errors.add(FieldError::invalid(path.to("runAsUserName"), name, detail));
        }
    }
}

/// Whatever is wrong with `DOMAIN\USER` or `USER`.
fn user(name: &str) -> Vec<&'static str> {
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

fn containers<'v, 'p>(spec: &'v Value, path: &'p Path<'p>) -> impl Iterator<Item = (Path<'p>, &'v Value)> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    lists.into_iter().flat_map(move |list| each(spec, path, list))
}

/// Containers that are processes of the node: all of a pod are, or none.
pub(super) fn host_process(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let wanted = |holder: &Value| holder.at("/securityContext/windowsOptions/hostProcess")?.as_bool();
    let of_pod = wanted(spec);
    let (mut any, mut all) = (false, true);
    for (path, container) in containers(spec, path) {
        let own = wanted(container);
        if let (Some(pod), Some(own)) = (of_pod, own)
            && pod != own
        {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {pod}");
            let path = path.to("securityContext.windowsOptions.hostProcess");
            errors.add(FieldError::invalid(path, own, detail));
        }
        let on_host = own.or(of_pod) == Some(true);
        (any, all) = (any || on_host, all && on_host);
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
        errors.add(FieldError::invalid(path.to("hostNetwork"), false, detail));
    }
}

/// What a pod on Windows does not have.
const NOT_OF_PODS: [&str; 15] = [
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
const NOT_OF_CONTAINERS: [&str; 10] = [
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
const NOT_OF_LINUX: [&str; 1] = ["securityContext.windowsOptions"];

/// The system that a pod names, and what it does not have.
pub(super) fn system(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let Some(os) = spec.field("os") else { return };
    let (of_pods, of_containers, detail): (&[&str], &[&str], _) = match text(os, "name") {
        "" => return errors.add(FieldError::required(path.to("os.name"), "")),
        "linux" => (&NOT_OF_LINUX, &NOT_OF_LINUX, "windows options cannot be set for a linux pod"),
        "windows" => (&NOT_OF_PODS, &NOT_OF_CONTAINERS, "cannot be set for a windows pod"),
        other => {
            let systems = ["linux", "windows"];
            return errors.add(FieldError::not_supported(path.to("os"), other, &systems));
        }
    };
    let mut refuse = |holder: &Value, path: &Path<'_>, fields: &[&str]| {
        for field in fields.iter().filter(|field| is_given(holder, field)) {
            errors.add(FieldError::forbidden(path.to(field), detail));
        }
    };
    refuse(spec, path, of_pods);
    containers(spec, path).for_each(|(path, container)| refuse(container, &path, of_containers));
}

fn is_given(holder: &Value, field: &str) -> bool {
    match field.split('.').try_fold(holder, |holder, name| holder.field(name)) {
        None | Some(Value::Null) => false,
        Some(Value::Bool(false)) => !matches!(field, "hostPID" | "hostIPC"),
        Some(Value::Array(list)) => !list.is_empty(),
        Some(_) => true,
    }
}
