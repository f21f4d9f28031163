//! The checks of the `baseline` Pod Security Standard, which prevent known privilege escalations.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::PodSecurityViolation;
use super::containers::{
    PodSecurityInput, describe_names, pluralize, quoted, security_context, sorted_unique, uses,
};
use super::standard::PodSecurityCheck;

const fn check(
    id: &'static str,
    find: fn(&PodSecurityInput<'_>, u32) -> Option<PodSecurityViolation>,
) -> PodSecurityCheck {
    PodSecurityCheck { id, since: 0, overrides: "", check_pod: find }
}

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

fn violation(reason: &'static str, detail: String) -> Option<PodSecurityViolation> {
    Some(PodSecurityViolation { reason, detail })
}

fn text<'v>(value: &'v Value, pointer: &str) -> Option<&'v str> {
    value.at(pointer).and_then(Value::as_str)
}

fn app_armor(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
    let bad = |context: &Value| {
        text(context, "/appArmorProfile/type")
            .filter(|ty| !matches!(*ty, "RuntimeDefault" | "Localhost"))
            .is_some()
    };
    let contexts =
        std::iter::once(security_context(pod.spec)).chain(pod.containers.iter().map(|c| security_context(c)));
    let types = sorted_unique(contexts.filter(|c| bad(c)).filter_map(|c| text(c, "/appArmorProfile/type")));
    let annotations = pod.annotations.as_object().into_iter().flatten();
    let bad_annotations =
        annotations.filter_map(|(key, value)| Some((key, value.as_str()?))).filter(|(key, value)| {
            let allowed = value.is_empty() || *value == "runtime/default" || value.starts_with("localhost/");
            key.starts_with(PREFIX) && !allowed
        });
    let mut bad_annotations: Vec<String> =
        bad_annotations.map(|(key, value)| format!("{key}={value:?}")).collect();
    bad_annotations.sort();
    let annotation_label =
        (!bad_annotations.is_empty()).then(|| pluralize("annotation", bad_annotations.len()));
    let setters: Vec<String> = pod.bad_setters(bad).into_iter().chain(annotation_label).collect();
    if setters.is_empty() {
        return None;
    }
    let values: Vec<String> = types.into_iter().map(str::to_owned).chain(bad_annotations).collect();
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    let detail =
        format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values));
    violation(reason, detail)
}

/// Returns the capabilities that a container adds.
pub(super) fn added_capabilities(container: &Value) -> impl Iterator<Item = &str> {
    let list = security_context(container).at("/capabilities/add").and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str)
}

fn capabilities(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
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
    let is_non_default = |name: &&str| !DEFAULT_CAPABILITIES.contains(name);
    let names = pod
        .container_names_where(|container| added_capabilities(container).any(|name| is_non_default(&name)));
    let capabilities = sorted_unique(
        pod.containers.iter().flat_map(|container| added_capabilities(container)).filter(is_non_default),
    );
    (!names.is_empty()).then(|| PodSecurityViolation {
        reason: "non-default capabilities",
        detail: format!(
            "{} must not include {} in securityContext.capabilities.add",
            describe_names("container", &names),
            quoted(&capabilities)
        ),
    })
}

fn host_namespaces(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|key| pod.spec[*key] == true);
    let shared: Vec<String> = shared.map(|key| format!("{key}=true")).collect();
    if shared.is_empty() { None } else { violation("host namespaces", shared.join(", ")) }
}

/// Iterates over a pod's volumes, each with its name.
pub(super) fn volumes<'p>(pod: &PodSecurityInput<'p>) -> impl Iterator<Item = (&'p str, &'p Value)> {
    let list = pod.spec.get("volumes").and_then(Value::as_array).into_iter().flatten();
    list.map(|volume| (text(volume, "/name").unwrap_or_default(), volume))
}

fn host_paths(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let names = volumes(pod).filter(|(_, volume)| volume.get("hostPath").is_some()).map(|(name, _)| name);
    let names: Vec<&str> = names.collect();
    if names.is_empty() { None } else { violation("hostPath volumes", describe_names("volume", &names)) }
}

fn host_ports(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let ports = |container: &Value| -> Vec<String> {
        let ports = container.get("ports").and_then(Value::as_array).into_iter().flatten();
        let ports = ports.filter_map(|port| port.get("hostPort")?.as_i64()).filter(|port| *port != 0);
        ports.map(|port| port.to_string()).collect()
    };
    let names = pod.container_names_where(|container| !ports(container).is_empty());
    if names.is_empty() {
        return None;
    }
    let all: Vec<String> = pod.containers.iter().flat_map(|container| ports(container)).collect();
    let all = sorted_unique(all.iter().map(String::as_str));
    let what = pluralize("hostPort", all.len());
    violation(
        "hostPort",
        format!("{} {} {what} {}", describe_names("container", &names), uses(names.len()), all.join(", ")),
    )
}

fn host_probes(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    const HANDLER_FIELDS: [&str; 5] =
        ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"];
    let hosts = |container: &Value| -> Vec<String> {
        let pointers = HANDLER_FIELDS
            .iter()
            .flat_map(|pointer| [format!("{pointer}/httpGet/host"), format!("{pointer}/tcpSocket/host")]);
        let hosts = pointers.filter_map(|pointer| text(container, &pointer).map(str::to_owned));
        hosts.filter(|host| !host.is_empty()).collect()
    };
    let names =
        sorted_unique(pod.container_names_where(|container| !hosts(container).is_empty()).into_iter());
    if names.is_empty() {
        return None;
    }
    let all: Vec<String> = pod.containers.iter().flat_map(|container| hosts(container)).collect();
    let all = sorted_unique(all.iter().map(String::as_str));
    let what = pluralize("probe or lifecycle host", all.len());
    let detail =
        format!("{} {} {what} {}", describe_names("container", &names), uses(names.len()), quoted(&all));
    violation("probe or lifecycle host", detail)
}

fn privileged(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let names = pod.container_names_where(|container| security_context(container)["privileged"] == true);
    (!names.is_empty()).then(|| PodSecurityViolation {
        reason: "privileged",
        detail: format!(
            "{} must not set securityContext.privileged=true",
            describe_names("container", &names)
        ),
    })
}

fn proc_mount(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    unmasked_proc(pod).filter(|_| !pod.is_user_namespace_exempt(version))
}

pub(super) fn unmasked_proc(pod: &PodSecurityInput<'_>) -> Option<PodSecurityViolation> {
    let mount = |container: &'_ Value| {
        text(security_context(container), "/procMount").filter(|ty| *ty != "Default").map(str::to_owned)
    };
    let names = pod.container_names_where(|container| mount(container).is_some());
    let types: Vec<String> = pod.containers.iter().filter_map(|container| mount(container)).collect();
    (!names.is_empty()).then(|| PodSecurityViolation {
        reason: "procMount",
        detail: format!(
            "{} must not set securityContext.procMount to {}",
            describe_names("container", &names),
            quoted(&sorted_unique(types.iter().map(String::as_str)))
        ),
    })
}

fn se_linux(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    let allowed = |ty: &str| {
        matches!(ty, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || (version >= 31 && ty == "container_engine_t")
    };
    let option = |context: &Value, key: &str| {
        text(context, &format!("/seLinuxOptions/{key}")).unwrap_or_default().to_owned()
    };
    let is_set = |context: &Value, key: &str| !option(context, key).is_empty();
    let setters = pod.bad_setters(|context| {
        !allowed(&option(context, "type")) || is_set(context, "user") || is_set(context, "role")
    })?;
    let contexts = || {
        std::iter::once(security_context(pod.spec)).chain(pod.containers.iter().map(|c| security_context(c)))
    };
    let types: Vec<String> =
        contexts().map(|context| option(context, "type")).filter(|ty| !allowed(ty)).collect();
    let types = sorted_unique(types.iter().map(String::as_str));
    let mut data = Vec::new();
    if !types.is_empty() {
        data.push(describe_names("type", &types));
    }
    for key in ["user", "role"] {
        if contexts().any(|context| is_set(context, key)) {
            data.push(format!("{key} may not be set"));
        }
    }
    violation(
        "seLinuxOptions",
        format!("{setters} set forbidden securityContext.seLinuxOptions: {}", data.join("; ")),
    )
}

/// Whether a security context sets a seccomp profile other than `RuntimeDefault` or `Localhost`.
pub(super) fn is_unconfined(context: &Value) -> bool {
    text(context, "/seccompProfile/type").is_some_and(|ty| !matches!(ty, "RuntimeDefault" | "Localhost"))
}

/// Reports the pod and containers that set an unconfined seccomp profile.
pub(super) fn unconfined_seccomp(pod: &PodSecurityInput<'_>) -> Option<PodSecurityViolation> {
    let setters = pod.bad_setters(is_unconfined)?;
    let contexts =
        std::iter::once(security_context(pod.spec)).chain(pod.containers.iter().map(|c| security_context(c)));
    let types = contexts.filter(|c| is_unconfined(c)).filter_map(|c| text(c, "/seccompProfile/type"));
    let types = quoted(&sorted_unique(types));
    violation(
        "seccompProfile",
        format!("{setters} must not set securityContext.seccompProfile.type to {types}"),
    )
}

/// Checks the seccomp profile, which is set by annotations before policy version 1.19.
fn seccomp(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
    const POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
    const PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
    if version >= 19 {
        return unconfined_seccomp(pod);
    }
    let container_keys =
        pod.container_names_where(|_| true).into_iter().map(|name| format!("{PREFIX}{name}"));
    let forbidden = std::iter::once(POD.to_owned()).chain(container_keys).filter_map(|key| {
        let value = pod.annotations.get(&key)?.as_str()?;
        let allowed =
            matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
        (!allowed).then(|| format!("{key}={value:?}"))
    });
    let forbidden: Vec<String> = forbidden.collect();
    let forbidden = sorted_unique(forbidden.iter().map(String::as_str));
    if forbidden.is_empty() {
        return None;
    }
    violation(
        "seccompProfile",
        format!("forbidden {} {}", pluralize("annotation", forbidden.len()), forbidden.join(", ")),
    )
}

fn sysctls(pod: &PodSecurityInput<'_>, version: u32) -> Option<PodSecurityViolation> {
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
    let list = security_context(pod.spec).get("sysctls").and_then(Value::as_array).into_iter().flatten();
    let names = list.filter_map(|sysctl| text(sysctl, "/name"));
    let names =
        names.filter(|name| !SAFE_SYSCTLS.iter().any(|(safe, since)| safe == name && *since <= version));
    let names: Vec<&str> = names.collect();
    if names.is_empty() { None } else { violation("forbidden sysctls", names.join(", ")) }
}

fn host_process(pod: &PodSecurityInput<'_>, _: u32) -> Option<PodSecurityViolation> {
    let setters =
        pod.bad_setters(|context| context.at("/windowsOptions/hostProcess") == Some(&Value::Bool(true)))?;
    violation(
        "hostProcess",
        format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"),
    )
}
