//! What a pod asks of its node's kernel: users and groups, profiles, sysctls and the host's own namespaces.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Check, Checks, Errors, Path, Reach, each, formats, is_true, text, windows};

const MAX_ID: i64 = i32::MAX as i64;
pub(super) const ID: Check = Check::Within(0, MAX_ID);
const PROFILES: &[&str] = &["Localhost", "RuntimeDefault", "Unconfined"];

static IDS: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[("fsGroup", ID), ("runAsUser", ID), ("runAsGroup", ID), ("supplementalGroups[]", ID)])
});
static POLICIES: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("fsGroupChangePolicy", Check::Known(&["Always", "OnRootMismatch"])),
        ("seccompProfile", Check::With(seccomp)),
        ("windowsOptions", Check::With(windows::options)),
        ("appArmorProfile", Check::With(app_armor)),
        ("supplementalGroupsPolicy", Check::Known(&["Merge", "Strict"])),
        ("seLinuxChangePolicy", Check::Known(&["MountOption", "Recursive"])),
    ])
});
static CONTAINER: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("runAsUser", ID),
        ("runAsGroup", ID),
        ("procMount", Check::Known(&["Default", "Unmasked"])),
        ("seccompProfile", Check::With(seccomp)),
        ("windowsOptions", Check::With(windows::options)),
        ("appArmorProfile", Check::With(app_armor)),
    ])
});

/// The security context of a pod's specification, which lies at `path`.
pub(super) fn pod(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let context = &spec["securityContext"];
    let path = path.to("securityContext");
    IDS.apply(errors, context, &path);
    if is_true(spec, "shareProcessNamespace") && is_true(spec, "hostPID") {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.add(FieldError::invalid(path.to("shareProcessNamespace"), true, detail));
    }
    sysctls(errors, spec, context, &path);
    POLICIES.apply(errors, context, &path);
}

fn is_empty(context: &Value) -> bool {
    context.as_object().is_none_or(serde_json::Map::is_empty)
}

/// The security context of one container. `host_users`: it has the node's users, and not its own.
pub(super) fn container(errors: &mut Errors, container: &Value, path: &Path<'_>, host_users: bool) {
    let Some(context) = container.field("securityContext").filter(|context| !is_empty(context)) else {
        return;
    };
    let path = path.to("securityContext");
    CONTAINER.apply(errors, context, &path);
    if host_users && text(context, "procMount") == "Unmasked" {
        let detail = "`hostUsers` must be false to use `Unmasked`";
        errors.add(FieldError::invalid(path.to("procMount"), "Unmasked", detail));
    }
    if context.field("allowPrivilegeEscalation") != Some(&Value::Bool(false)) {
        return;
    }
    let mut refuse = |what: &str| {
        let detail = format!("cannot set `allowPrivilegeEscalation` to false and {what}");
        errors.add(FieldError::invalid_struct(path, &CONTEXT, context, &detail));
    };
    if is_true(context, "privileged") {
        refuse("`privileged` to true");
    }
    let added = context.at("/capabilities/add").and_then(Value::as_array).into_iter().flatten();
    added.filter(|name| *name == "CAP_SYS_ADMIN").for_each(|_| refuse("`capabilities.Add` CAP_SYS_ADMIN"));
}

/// The fields of a container's security context, in upstream's order.
const CONTEXT: [&str; 12] = [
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

fn seccomp(errors: &mut Errors, profile: &Value, path: &Path<'_>) {
    let at = path.to("localhostProfile");
    profile_type(errors, profile, path, "seccompProfile");
    match (text(profile, "type"), profile.field("localhostProfile")) {
        ("Localhost", None) => {
            errors.add(FieldError::required(at, "must be set when seccomp type is Localhost"));
        }
        ("Localhost", Some(file)) => {
            errors.complaints(&at, file, formats::descending(file.as_str().unwrap_or_default()));
        }
        (_, Some(_)) => {
            let detail = "can only be set when seccomp type is Localhost";
            errors.add(FieldError::invalid_struct(at, &["type", "localhostProfile"], profile, detail));
        }
        (_, None) => {}
    }
}

fn app_armor(errors: &mut Errors, profile: &Value, path: &Path<'_>) {
    const MAX: usize = 4095;
    let at = path.to("localhostProfile");
    profile_type(errors, profile, path, "appArmorProfile");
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
            if name.len() > MAX {
                errors.add(FieldError::too_long(at, MAX));
            }
        }
        ("RuntimeDefault" | "Unconfined", Some(name)) => {
            errors.add(FieldError::invalid(at, name, "can only be set when AppArmor type is Localhost"));
        }
        _ => {}
    }
}

fn profile_type(errors: &mut Errors, profile: &Value, path: &Path<'_>, field: &str) {
    let ty = text(profile, "type");
    let path = path.to("type");
    if ty.is_empty() {
        errors.add(FieldError::required(path, format!("type is required when {field} is set")));
    } else if !PROFILES.contains(&ty) {
        errors.add(FieldError::not_supported(path, ty, PROFILES));
    }
}

const MAX_SYSCTL: usize = 253;
const SYSCTL: &str = r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";

fn sysctls(errors: &mut Errors, spec: &Value, context: &Value, path: &Path<'_>) {
    let (host_network, host_ipc) = (is_true(spec, "hostNetwork"), is_true(spec, "hostIPC"));
    let mut seen = BTreeSet::new();
    for (path, sysctl) in each(context, path, "sysctls") {
        let (name, path) = (text(sysctl, "name"), path.to("name"));
        if name.is_empty() {
            errors.add(FieldError::required(path, ""));
        } else if !is_sysctl(name) {
            let detail = format!("must have at most {MAX_SYSCTL} characters and match regex {SYSCTL}");
            errors.add(FieldError::invalid(path, name, detail));
        } else if !seen.insert(name) {
            errors.add(FieldError::duplicate(path, name));
        }
        let shared = match namespace(name) {
            Some(Namespace::Network) if host_network => "hostNetwork",
            Some(Namespace::Ipc) if host_ipc => "hostIPC",
            _ => continue,
        };
        errors.add(FieldError::invalid(path, name, format!("may not be specified when '{shared}' is true")));
    }
}

/// Written by hand what [`SYSCTL`] says.
fn is_sysctl(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let segment = |segment: &str| {
        let bytes = segment.as_bytes();
        bytes.first().is_some_and(|b| plain(*b))
            && bytes.last().is_some_and(|b| plain(*b))
            && bytes.iter().all(|b| plain(*b) || matches!(b, b'-' | b'_'))
    };
    name.len() <= MAX_SYSCTL && name.split(['.', '/']).all(segment)
}

/// The kernel's namespaces that have sysctls of their own.
enum Namespace {
    Network,
    Ipc,
}

fn namespace(name: &str) -> Option<Namespace> {
    const IPC: [&str; 10] = [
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
    // In a name whose first separator is a slash, the other slashes separate and the dots do not.
    let slashes = name.find(['.', '/']).is_some_and(|at| name.as_bytes().get(at) == Some(&b'/'));
    let name =
        if slashes { name.replace('.', "\0").replace('/', ".").replace('\0', "/") } else { name.to_owned() };
    if name.starts_with("net.") {
        Some(Namespace::Network)
    } else if IPC.contains(&name.as_str()) || name.starts_with("fs.mqueue.") {
        Some(Namespace::Ipc)
    } else {
        None
    }
}

/// With users of its own a pod shares none of the node's other namespaces.
pub(super) fn own_users(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    if spec.field("hostUsers") != Some(&Value::Bool(false)) {
        return;
    }
    let detail = "when `hostUsers` is false";
    for (field, named) in [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")] {
        if is_true(spec, field) {
            errors.add(FieldError::forbidden(path.to(named), detail));
        }
    }
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for (path, container) in each(spec, path, list) {
            if each(container, &path, "volumeDevices").next().is_some() {
                errors.add(FieldError::forbidden(path.to("volumeDevices"), detail));
            }
        }
    }
}
