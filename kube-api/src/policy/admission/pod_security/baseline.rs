//! What no ordinary pod does: known ways to the node.

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::Violation;
use super::containers::{Pod, context, distinct, plural, quoted, several, uses};
use super::standard::Check;

const fn check(id: &'static str, find: fn(&Pod<'_>, u32) -> Option<Violation>) -> Check {
    Check { id, since: 0, instead_of: "", find }
}

/// In the order in which they are told.
pub(super) const CHECKS: &[Check] = &[
    check("appArmorProfile", app_armor),
    check("capabilities", capabilities),
    check("hostNamespaces", host_namespaces),
    check("hostPathVolumes", host_paths),
    check("hostPorts", host_ports),
    Check { since: 34, ..check("hostProbes", host_probes) },
    check("privileged", privileged),
    check("procMount", proc_mount),
    check("seLinuxOptions", se_linux),
    check("seccompProfile", seccomp),
    check("sysctls", sysctls),
    check("windowsHostProcess", host_process),
];

fn found(reason: &'static str, detail: String) -> Option<Violation> {
    Some(Violation { reason, detail })
}

fn text<'v>(value: &'v Value, pointer: &str) -> Option<&'v str> {
    value.at(pointer).and_then(Value::as_str)
}

fn app_armor(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
    let bad = |context: &Value| {
        text(context, "/appArmorProfile/type")
            .filter(|ty| !matches!(*ty, "RuntimeDefault" | "Localhost"))
            .is_some()
    };
    let contexts = std::iter::once(context(pod.spec)).chain(pod.containers.iter().map(|c| context(c)));
    let types = distinct(contexts.filter(|c| bad(c)).filter_map(|c| text(c, "/appArmorProfile/type")));
    let annotations = pod.annotations.as_object().into_iter().flatten();
    let notes = annotations.filter_map(|(key, value)| Some((key, value.as_str()?))).filter(|(key, value)| {
        let allowed = value.is_empty() || *value == "runtime/default" || value.starts_with("localhost/");
        key.starts_with(PREFIX) && !allowed
    });
    let mut notes: Vec<String> = notes.map(|(key, value)| format!("{key}={value:?}")).collect();
    notes.sort();
    let noted = (!notes.is_empty()).then(|| plural("annotation", notes.len()));
    let setters: Vec<String> = pod.setters(bad).into_iter().chain(noted).collect();
    if setters.is_empty() {
        return None;
    }
    let values: Vec<String> = types.into_iter().map(str::to_owned).chain(notes).collect();
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    let detail =
        format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values));
    found(reason, detail)
}

/// The capabilities that a container adds.
pub(super) fn added(container: &Value) -> impl Iterator<Item = &str> {
    let list = context(container).at("/capabilities/add").and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str)
}

fn capabilities(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    const USUAL: [&str; 13] = [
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
    let unusual = |name: &&str| !USUAL.contains(name);
    let names = pod.which(|container| added(container).any(|name| unusual(&name)));
    let capabilities = distinct(pod.containers.iter().flat_map(|container| added(container)).filter(unusual));
    (!names.is_empty()).then(|| Violation {
        reason: "non-default capabilities",
        detail: format!(
            "{} must not include {} in securityContext.capabilities.add",
            several("container", &names),
            quoted(&capabilities)
        ),
    })
}

fn host_namespaces(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|key| pod.spec[*key] == true);
    let shared: Vec<String> = shared.map(|key| format!("{key}=true")).collect();
    if shared.is_empty() { None } else { found("host namespaces", shared.join(", ")) }
}

/// The volumes of a pod, with their names.
pub(super) fn volumes<'p>(pod: &Pod<'p>) -> impl Iterator<Item = (&'p str, &'p Value)> {
    let list = pod.spec.get("volumes").and_then(Value::as_array).into_iter().flatten();
    list.map(|volume| (text(volume, "/name").unwrap_or_default(), volume))
}

fn host_paths(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let names = volumes(pod).filter(|(_, volume)| volume.get("hostPath").is_some()).map(|(name, _)| name);
    let names: Vec<&str> = names.collect();
    if names.is_empty() { None } else { found("hostPath volumes", several("volume", &names)) }
}

fn host_ports(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let ports = |container: &Value| -> Vec<String> {
        let ports = container.get("ports").and_then(Value::as_array).into_iter().flatten();
        let ports = ports.filter_map(|port| port.get("hostPort")?.as_i64()).filter(|port| *port != 0);
        ports.map(|port| port.to_string()).collect()
    };
    let names = pod.which(|container| !ports(container).is_empty());
    if names.is_empty() {
        return None;
    }
    let all: Vec<String> = pod.containers.iter().flat_map(|container| ports(container)).collect();
    let all = distinct(all.iter().map(String::as_str));
    let what = plural("hostPort", all.len());
    found(
        "hostPort",
        format!("{} {} {what} {}", several("container", &names), uses(names.len()), all.join(", ")),
    )
}

fn host_probes(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    const PLACES: [&str; 5] =
        ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"];
    let hosts = |container: &Value| -> Vec<String> {
        let places = PLACES
            .iter()
            .flat_map(|place| [format!("{place}/httpGet/host"), format!("{place}/tcpSocket/host")]);
        let hosts = places.filter_map(|place| text(container, &place).map(str::to_owned));
        hosts.filter(|host| !host.is_empty()).collect()
    };
    let names = distinct(pod.which(|container| !hosts(container).is_empty()).into_iter());
    if names.is_empty() {
        return None;
    }
    let all: Vec<String> = pod.containers.iter().flat_map(|container| hosts(container)).collect();
    let all = distinct(all.iter().map(String::as_str));
    let what = plural("probe or lifecycle host", all.len());
    let detail = format!("{} {} {what} {}", several("container", &names), uses(names.len()), quoted(&all));
    found("probe or lifecycle host", detail)
}

fn privileged(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let names = pod.which(|container| context(container)["privileged"] == true);
    (!names.is_empty()).then(|| Violation {
        reason: "privileged",
        detail: format!("{} must not set securityContext.privileged=true", several("container", &names)),
    })
}

fn proc_mount(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let mount = |container: &'_ Value| {
        text(context(container), "/procMount").filter(|ty| *ty != "Default").map(str::to_owned)
    };
    let names = pod.which(|container| mount(container).is_some());
    let types: Vec<String> = pod.containers.iter().filter_map(|container| mount(container)).collect();
    (!names.is_empty()).then(|| Violation {
        reason: "procMount",
        detail: format!(
            "{} must not set securityContext.procMount to {}",
            several("container", &names),
            quoted(&distinct(types.iter().map(String::as_str)))
        ),
    })
}

fn se_linux(pod: &Pod<'_>, version: u32) -> Option<Violation> {
    let allowed = |ty: &str| {
        matches!(ty, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || (version >= 31 && ty == "container_engine_t")
    };
    let of = |context: &Value, key: &str| {
        text(context, &format!("/seLinuxOptions/{key}")).unwrap_or_default().to_owned()
    };
    let given = |context: &Value, key: &str| !of(context, key).is_empty();
    let setters = pod.setters(|context| {
        !allowed(&of(context, "type")) || given(context, "user") || given(context, "role")
    })?;
    let contexts = || std::iter::once(context(pod.spec)).chain(pod.containers.iter().map(|c| context(c)));
    let types: Vec<String> =
        contexts().map(|context| of(context, "type")).filter(|ty| !allowed(ty)).collect();
    let types = distinct(types.iter().map(String::as_str));
    let mut data = Vec::new();
    if !types.is_empty() {
        data.push(several("type", &types));
    }
    for key in ["user", "role"] {
        if contexts().any(|context| given(context, key)) {
            data.push(format!("{key} may not be set"));
        }
    }
    found(
        "seLinuxOptions",
        format!("{setters} set forbidden securityContext.seLinuxOptions: {}", data.join("; ")),
    )
}

/// Whether a security context sets a seccomp profile that protects from nothing.
pub(super) fn is_unconfined(context: &Value) -> bool {
    text(context, "/seccompProfile/type").is_some_and(|ty| !matches!(ty, "RuntimeDefault" | "Localhost"))
}

/// Who sets such a profile.
pub(super) fn unconfined(pod: &Pod<'_>) -> Option<Violation> {
    let setters = pod.setters(is_unconfined)?;
    let contexts = std::iter::once(context(pod.spec)).chain(pod.containers.iter().map(|c| context(c)));
    let types = contexts.filter(|c| is_unconfined(c)).filter_map(|c| text(c, "/seccompProfile/type"));
    let types = quoted(&distinct(types));
    found("seccompProfile", format!("{setters} must not set securityContext.seccompProfile.type to {types}"))
}

/// Before there was a field for it, annotations named the profile.
fn seccomp(pod: &Pod<'_>, version: u32) -> Option<Violation> {
    const POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
    const PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
    if version >= 19 {
        return unconfined(pod);
    }
    let of_containers = pod.which(|_| true).into_iter().map(|name| format!("{PREFIX}{name}"));
    let given = std::iter::once(POD.to_owned()).chain(of_containers).filter_map(|key| {
        let value = pod.annotations.get(&key)?.as_str()?;
        let allowed =
            matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
        (!allowed).then(|| format!("{key}={value:?}"))
    });
    let given: Vec<String> = given.collect();
    let given = distinct(given.iter().map(String::as_str));
    if given.is_empty() {
        return None;
    }
    found("seccompProfile", format!("forbidden {} {}", plural("annotation", given.len()), given.join(", ")))
}

fn sysctls(pod: &Pod<'_>, version: u32) -> Option<Violation> {
    /// What is harmless, and since which minor version it is known to be.
    const SAFE: [(&str, u32); 12] = [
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
    ];
    let list = context(pod.spec).get("sysctls").and_then(Value::as_array).into_iter().flatten();
    let names = list.filter_map(|sysctl| text(sysctl, "/name"));
    let names = names.filter(|name| !SAFE.iter().any(|(safe, since)| safe == name && *since <= version));
    let names: Vec<&str> = names.collect();
    if names.is_empty() { None } else { found("forbidden sysctls", names.join(", ")) }
}

fn host_process(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let setters =
        pod.setters(|context| context.at("/windowsOptions/hostProcess") == Some(&Value::Bool(true)))?;
    found("hostProcess", format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"))
}
