//! The checks of the `baseline` Pod Security Standard, which prevent known privilege escalations.
//!
//! Each check takes a pod and the minor version of the standard, and returns the violation, if there is one.

use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::PodSecurityViolation;
use super::containers::{
    PodSecurityInput, describe_names, pluralize, quoted, security_context, sorted_unique, uses,
};
use super::standard::PodSecurityCheck;

/// The `baseline` checks, in the order in which violations are reported.
pub(super) const CHECKS: &[PodSecurityCheck] = &[
    check("appArmorProfile", app_armor),
    check("capabilities", capabilities),
    check("hostNamespaces", host_namespaces),
    check("hostPathVolumes", host_paths),
    check("hostPorts", host_ports),
    PodSecurityCheck { since: 34, ..check("hostProbes", host_probes) },
    check("privileged", privileged),
    check("procMount", proc_mount),
    check("seLinuxOptions", se_linux),
    check("seccompProfile", seccomp),
    check("sysctls", sysctls),
    check("windowsHostProcess", host_process),
];

/// The capabilities that a container may add.
const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The safe sysctls, each with the minor version from which it is allowed.
const SAFE_SYSCTLS: [(&str, u32); 14] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
    ("net.ipv4.tcp_slow_start_after_idle", 37),
    ("net.ipv4.tcp_notsent_lowat", 37),
];

/// The minor version from which the seccomp profile is read from security contexts instead of annotations.
const SECCOMP_FIELD_SINCE: u32 = 19;
/// The minor version from which the SELinux type `container_engine_t` is allowed.
const CONTAINER_ENGINE_TYPE_SINCE: u32 = 31;

/// Defines a check that is part of every version of the standard.
const fn check(
    id: &'static str,
    check_pod: fn(&PodSecurityInput<'_>, u32) -> Option<PodSecurityViolation>,
) -> PodSecurityCheck {
    PodSecurityCheck { id, since: 0, overrides: None, check_pod }
}

fn app_armor(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let mut setters = Vec::new();
    if let Some(contexts) = pod.bad_setters(|context| forbidden_app_armor_type(context).is_some()) {
        setters.push(contexts);
    }
    let annotations = forbidden_app_armor_annotations(pod);
    if !annotations.is_empty() {
        setters.push(pluralize("annotation", annotations.len()));
    }
    if setters.is_empty() {
        return None;
    }

    let mut values = sorted_unique(pod.security_contexts().filter_map(forbidden_app_armor_type));
    values.extend(annotations.iter().map(String::as_str));
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    let detail =
        format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values));
    Some(PodSecurityViolation { reason, detail })
}

fn forbidden_app_armor_type(context: &Value) -> Option<&str> {
    forbidden_profile_type(context, "/appArmorProfile/type")
}

/// Returns the annotations that set a forbidden AppArmor profile, as sorted `key="value"` pairs.
fn forbidden_app_armor_annotations(pod: &PodSecurityInput<'_>) -> Vec<String> {
    const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
    let Some(annotations) = pod.annotations.as_object() else { return Vec::new() };

    let mut forbidden = Vec::new();
    for (key, value) in annotations {
        let profile = value.as_str().unwrap_or_default();
        let is_allowed = matches!(profile, "" | "runtime/default") || profile.starts_with("localhost/");
        if key.starts_with(PREFIX) && !is_allowed {
            forbidden.push(format!("{key}={profile:?}"));
        }
    }
    forbidden.sort();
    forbidden
}

/// Returns the AppArmor or seccomp profile type at `pointer`, unless it is `RuntimeDefault` or `Localhost`.
fn forbidden_profile_type<'v>(context: &'v Value, pointer: &str) -> Option<&'v str> {
    match context.at(pointer)?.as_str()? {
        "RuntimeDefault" | "Localhost" => None,
        other => Some(other),
    }
}

fn capabilities(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let detail = describe_added_capabilities(pod, &DEFAULT_CAPABILITIES)?;
    Some(PodSecurityViolation { reason: "non-default capabilities", detail })
}

/// Describes the containers that add capabilities other than the `allowed` ones, if there are any.
pub(super) fn describe_added_capabilities(pod: &PodSecurityInput<'_>, allowed: &[&str]) -> Option<String> {
    let names = pod.container_names_where(|container| {
        added_capabilities(container).any(|name| !allowed.contains(&name))
    });
    if names.is_empty() {
        return None;
    }

    let added = pod.containers.iter().copied().flat_map(added_capabilities);
    let forbidden = sorted_unique(added.filter(|name| !allowed.contains(name)));
    Some(format!(
        "{} must not include {} in securityContext.capabilities.add",
        describe_names("container", &names),
        quoted(&forbidden)
    ))
}

fn added_capabilities(container: &Value) -> impl Iterator<Item = &str> {
    list(security_context(container), "/capabilities/add").iter().filter_map(Value::as_str)
}

fn host_namespaces(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let shared: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|field| pod.spec[*field] == true)
        .map(|field| format!("{field}=true"))
        .collect();
    if shared.is_empty() {
        return None;
    }
    Some(PodSecurityViolation { reason: "host namespaces", detail: shared.join(", ") })
}

fn host_paths(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let names: Vec<&str> = list(pod.spec, "/volumes")
        .iter()
        .filter(|volume| volume.get("hostPath").is_some())
        .map(|volume| text(volume, "/name"))
        .collect();
    if names.is_empty() {
        return None;
    }
    Some(PodSecurityViolation { reason: "hostPath volumes", detail: describe_names("volume", &names) })
}

fn host_ports(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let names = pod.container_names_where(|container| !container_host_ports(container).is_empty());
    if names.is_empty() {
        return None;
    }

    let ports = sorted_unique(pod.containers.iter().copied().flat_map(container_host_ports));
    let detail = format!(
        "{} {} {} {}",
        describe_names("container", &names),
        uses(names.len()),
        pluralize("hostPort", ports.len()),
        ports.join(", ")
    );
    Some(PodSecurityViolation { reason: "hostPort", detail })
}

/// Returns a container's host ports as text, which is also how the message sorts them.
fn container_host_ports(container: &Value) -> Vec<String> {
    list(container, "/ports")
        .iter()
        .filter_map(|port| port["hostPort"].as_i64())
        .filter(|port| *port != 0)
        .map(|port| port.to_string())
        .collect()
}

fn host_probes(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let names = pod.container_names_where(|container| !handler_hosts(container).is_empty());
    if names.is_empty() {
        return None;
    }

    let names = sorted_unique(names.into_iter());
    let hosts = sorted_unique(pod.containers.iter().copied().flat_map(handler_hosts));
    let detail = format!(
        "{} {} {} {}",
        describe_names("container", &names),
        uses(names.len()),
        pluralize("probe or lifecycle host", hosts.len()),
        quoted(&hosts)
    );
    Some(PodSecurityViolation { reason: "probe or lifecycle host", detail })
}

/// Returns the hosts that a container's probes and lifecycle hooks name.
fn handler_hosts(container: &Value) -> Vec<&str> {
    const HANDLERS: [&str; 5] =
        ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"];

    HANDLERS
        .iter()
        .filter_map(|pointer| container.at(pointer))
        .flat_map(|handler| [text(handler, "/httpGet/host"), text(handler, "/tcpSocket/host")])
        .filter(|host| !host.is_empty())
        .collect()
}

fn privileged(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let names = pod.container_names_where(|container| security_context(container)["privileged"] == true);
    if names.is_empty() {
        return None;
    }

    let containers = describe_names("container", &names);
    let detail = format!("{containers} must not set securityContext.privileged=true");
    Some(PodSecurityViolation { reason: "privileged", detail })
}

fn proc_mount(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    if pod.is_user_namespace_exempt(version) {
        return None;
    }
    unmasked_proc(pod)
}

/// Reports the containers that set a `procMount` other than `Default`.
pub(super) fn unmasked_proc(pod: &PodSecurityInput<'_>) -> Option<PodSecurityViolation> {
    let names = pod.container_names_where(|container| non_default_proc_mount(container).is_some());
    if names.is_empty() {
        return None;
    }

    let containers = describe_names("container", &names);
    let types = sorted_unique(pod.containers.iter().copied().filter_map(non_default_proc_mount));
    let detail = format!("{containers} must not set securityContext.procMount to {}", quoted(&types));
    Some(PodSecurityViolation { reason: "procMount", detail })
}

fn non_default_proc_mount(container: &Value) -> Option<&str> {
    security_context(container)["procMount"].as_str().filter(|mount| *mount != "Default")
}

fn se_linux(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let setters = pod.bad_setters(|context| {
        forbidden_se_linux_type(context, version).is_some()
            || sets_se_linux_user(context)
            || sets_se_linux_role(context)
    })?;

    let mut problems = Vec::new();
    let types = sorted_unique(
        pod.security_contexts().filter_map(|context| forbidden_se_linux_type(context, version)),
    );
    if !types.is_empty() {
        problems.push(describe_names("type", &types));
    }
    if pod.security_contexts().any(sets_se_linux_user) {
        problems.push("user may not be set".to_owned());
    }
    if pod.security_contexts().any(sets_se_linux_role) {
        problems.push("role may not be set".to_owned());
    }

    let detail = format!("{setters} set forbidden securityContext.seLinuxOptions: {}", problems.join("; "));
    Some(PodSecurityViolation { reason: "seLinuxOptions", detail })
}

fn forbidden_se_linux_type(context: &Value, version: u32) -> Option<&str> {
    match text(context, "/seLinuxOptions/type") {
        "" | "container_t" | "container_init_t" | "container_kvm_t" => None,
        "container_engine_t" if version >= CONTAINER_ENGINE_TYPE_SINCE => None,
        other => Some(other),
    }
}

fn sets_se_linux_user(context: &Value) -> bool {
    !text(context, "/seLinuxOptions/user").is_empty()
}

fn sets_se_linux_role(context: &Value) -> bool {
    !text(context, "/seLinuxOptions/role").is_empty()
}

fn seccomp(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    if version >= SECCOMP_FIELD_SINCE { unconfined_seccomp(pod) } else { seccomp_annotations(pod) }
}

/// Reports the pod and containers that set an unconfined seccomp profile.
pub(super) fn unconfined_seccomp(pod: &PodSecurityInput<'_>) -> Option<PodSecurityViolation> {
    let setters = pod.bad_setters(|context| forbidden_seccomp_type(context).is_some())?;
    let types = quoted(&sorted_unique(pod.security_contexts().filter_map(forbidden_seccomp_type)));
    let detail = format!("{setters} must not set securityContext.seccompProfile.type to {types}");
    Some(PodSecurityViolation { reason: "seccompProfile", detail })
}

fn forbidden_seccomp_type(context: &Value) -> Option<&str> {
    forbidden_profile_type(context, "/seccompProfile/type")
}

/// Reports the annotations that set an unconfined seccomp profile for the pod or one of its containers.
fn seccomp_annotations(pod: &PodSecurityInput<'_>) -> Option<PodSecurityViolation> {
    let mut keys = vec!["seccomp.security.alpha.kubernetes.io/pod".to_owned()];
    for container in &pod.containers {
        keys.push(format!("container.seccomp.security.alpha.kubernetes.io/{}", text(container, "/name")));
    }

    let mut forbidden = Vec::new();
    for key in &keys {
        if let Some(profile) = pod.annotations[key].as_str()
            && !matches!(profile, "runtime/default" | "docker/default")
            && !profile.starts_with("localhost/")
        {
            forbidden.push(format!("{key}={profile:?}"));
        }
    }
    if forbidden.is_empty() {
        return None;
    }

    let forbidden = sorted_unique(forbidden.into_iter());
    let detail = format!("forbidden {} {}", pluralize("annotation", forbidden.len()), forbidden.join(", "));
    Some(PodSecurityViolation { reason: "seccompProfile", detail })
}

fn sysctls(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let forbidden: Vec<&str> = list(security_context(pod.spec), "/sysctls")
        .iter()
        .filter_map(|sysctl| sysctl["name"].as_str())
        .filter(|name| !SAFE_SYSCTLS.iter().any(|(safe, since)| safe == name && *since <= version))
        .collect();
    if forbidden.is_empty() {
        return None;
    }
    Some(PodSecurityViolation { reason: "forbidden sysctls", detail: forbidden.join(", ") })
}

fn host_process(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let setters =
        pod.bad_setters(|context| context.at("/windowsOptions/hostProcess") == Some(&Value::Bool(true)))?;
    let detail = format!("{setters} must not set securityContext.windowsOptions.hostProcess=true");
    Some(PodSecurityViolation { reason: "hostProcess", detail })
}
