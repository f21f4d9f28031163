//! Which sysctls a pod may set.

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::kernel::Version;

use crate::seam::{SysctlScope, normalize_sysctl};

/// Those that concern no other pod, with the kernel since which each has been a namespace's own.
const SAFE: [(&str, Version); 14] = [
    ("kernel.shm_rmid_forced", Version(0, 0)),
    ("net.ipv4.ip_local_port_range", Version(0, 0)),
    ("net.ipv4.tcp_syncookies", Version(0, 0)),
    ("net.ipv4.ping_group_range", Version(0, 0)),
    ("net.ipv4.ip_unprivileged_port_start", Version(0, 0)),
    ("net.ipv4.ip_local_reserved_ports", Version(3, 16)),
    ("net.ipv4.tcp_keepalive_time", Version(4, 5)),
    ("net.ipv4.tcp_fin_timeout", Version(4, 6)),
    ("net.ipv4.tcp_keepalive_intvl", Version(4, 5)),
    ("net.ipv4.tcp_keepalive_probes", Version(4, 5)),
    ("net.ipv4.tcp_rmem", Version(4, 15)),
    ("net.ipv4.tcp_wmem", Version(4, 15)),
    ("net.ipv4.tcp_slow_start_after_idle", Version(4, 15)),
    ("net.ipv4.tcp_notsent_lowat", Version(4, 6)),
];

/// Longest name, as the API has it.
const LONGEST: usize = 253;

/// Upstream's word for a pod that asks for more.
pub(crate) const FORBIDDEN: &str = "SysctlForbidden";

/// Why a pod may not have the sysctls that it asks for, if so; `allowed` are the operator's patterns.
pub(crate) fn refusal(pod: &Pod, allowed: &[String], kernel: Version) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let wanted = spec.security_context.as_ref()?.sysctls.iter().flatten();
    let shared = |scope| match scope {
        SysctlScope::Network => spec.host_network == Some(true),
        SysctlScope::Ipc => spec.host_ipc == Some(true),
    };
    let refuse = |name: String| {
        let is_safe = SAFE.iter().any(|(safe, since)| *safe == name && kernel >= *since);
        let scope = SysctlScope::of(&name).filter(|_| is_safe || allowed.iter().any(|p| matches(p, &name)));
        match scope {
            None => Some(format!("forbidden sysctl: {name:?} not allowlisted")),
            Some(scope) if shared(scope) => {
                Some(format!("forbidden sysctl: {name:?} not allowed with host {} enabled", scope.as_str()))
            }
            Some(_) => None,
        }
    };
    wanted.map(|sysctl| normalize_sysctl(&sysctl.name)).find_map(refuse)
}

fn matches(pattern: &str, name: &str) -> bool {
    let pattern = normalize_sysctl(pattern);
    match pattern.split_once('*') {
        Some((prefix, _)) => name.starts_with(prefix),
        None => pattern == name,
    }
}

/// Whether an operator's pattern is one: a name, or its beginning and `*`, of parameters that a pod can have of its own.
pub(crate) fn check_pattern(pattern: &str) -> Result<(), String> {
    let is_part = |part: &str| {
        let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
        part.chars().all(inner) && !part.is_empty() && !part.starts_with(['-', '_'])
    };
    let parts: Vec<&str> = pattern.split(['.', '/']).collect();
    let (last, first) = parts.split_last().map_or(("", &[][..]), |(last, first)| (*last, first));
    let beginning = last.strip_suffix('*').unwrap_or(last);
    let ends = |part: &str| is_part(part) && !part.ends_with(['-', '_']);
    let last_is = if beginning == last { ends(last) } else { beginning.is_empty() || is_part(beginning) };
    if pattern.len() > LONGEST || !last_is || !first.iter().all(|part| ends(part)) {
        return Err(format!("{pattern:?} is not a sysctl or the beginning of one and *"));
    }
    let normal = normalize_sysctl(pattern);
    match SysctlScope::of(normal.split('*').next().unwrap_or_default()) {
        Some(_) => Ok(()),
        None => Err(format!("the sysctls {pattern:?} are not known to be namespaced")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KERNEL: Version = Version(6, 1);

    fn check(name: &str, host: &str, allowed: &[&str], kernel: Version, expected: Option<&str>) {
        let mut spec =
            json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        spec[host] = true.into();
        let pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let allowed: Vec<String> = allowed.iter().map(|pattern| (*pattern).to_owned()).collect();
        let expected = expected.map(|text| format!("forbidden sysctl: {text}"));
        assert_eq!(refusal(&pod, &allowed, kernel), expected, "{name} with {host}");
    }

    #[test]
    fn security_42_sysctls_outside_the_safe_list_are_refused() {
        let safe = "net.ipv4.ping_group_range";
        check(safe, "hostIPC", &[], KERNEL, None);
        check("net/ipv4/ping_group_range", "hostPID", &[], KERNEL, None);
        check("kernel.shm_rmid_forced", "hostNetwork", &[], KERNEL, None);
        let refused = Some("\"net.ipv4.ping_group_range\" not allowed with host Net enabled");
        check(safe, "hostNetwork", &[], KERNEL, refused);
        check("net/ipv4/ping_group_range", "hostNetwork", &[], KERNEL, refused);
        let refused = Some("\"kernel.shm_rmid_forced\" not allowed with host IPC enabled");
        check("kernel.shm_rmid_forced", "hostIPC", &[], KERNEL, refused);
        check("vm.swappiness", "hostPID", &[], KERNEL, Some("\"vm.swappiness\" not allowlisted"));
        check("net.core.somaxconn", "hostPID", &[], KERNEL, Some("\"net.core.somaxconn\" not allowlisted"));
        check(
            "net.ipv4.tcp_rmem",
            "hostPID",
            &[],
            Version(4, 14),
            Some("\"net.ipv4.tcp_rmem\" not allowlisted"),
        );
        check(
            "net/../vm/swappiness",
            "hostPID",
            &[],
            KERNEL,
            Some("\"net.//.vm.swappiness\" not allowlisted"),
        );
    }

    #[test]
    fn an_operator_can_allow_more_but_nothing_of_the_host() {
        let refused = Some("\"net.core.somaxconn\" not allowed with host Net enabled");
        check("net.core.somaxconn", "hostIPC", &["net.core.*"], KERNEL, None);
        check("net.core.somaxconn", "hostIPC", &["net/core/somaxconn"], KERNEL, None);
        check("net.core.somaxconn", "hostNetwork", &["net.*"], KERNEL, refused);
        check("kernel.shmmax", "hostPID", &["kernel.shm*"], KERNEL, None);
        check("kernel.shmx", "hostPID", &["kernel.shm*"], KERNEL, Some("\"kernel.shmx\" not allowlisted"));
    }

    #[test]
    fn patterns_name_what_a_pod_can_have_of_its_own() {
        for pattern in ["kernel.msg*", "net.core.somaxconn", "net/core/*", "fs.mqueue.*", "kernel.sem"] {
            assert_eq!(check_pattern(pattern), Ok(()));
        }
        for pattern in ["", "*", "net", "vm.*", "net.*.x", "net..x", "NET.x", "kernel.*", "net.x_"] {
            assert!(check_pattern(pattern).is_err(), "{pattern}");
        }
    }
}
