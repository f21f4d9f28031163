//! Decides which sysctls a pod may set.

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::kernel::KernelVersion;
use kube_node_seam::{SysctlNamespace, normalize_sysctl};

/// The safe sysctls, which cannot affect other pods, each with the kernel version since which it is namespaced.
const SAFE_SYSCTLS: [(&str, KernelVersion); 14] = [
    ("kernel.shm_rmid_forced", KernelVersion(0, 0)),
    ("net.ipv4.ip_local_port_range", KernelVersion(0, 0)),
    ("net.ipv4.tcp_syncookies", KernelVersion(0, 0)),
    ("net.ipv4.ping_group_range", KernelVersion(0, 0)),
    ("net.ipv4.ip_unprivileged_port_start", KernelVersion(0, 0)),
    ("net.ipv4.ip_local_reserved_ports", KernelVersion(3, 16)),
    ("net.ipv4.tcp_keepalive_time", KernelVersion(4, 5)),
    ("net.ipv4.tcp_fin_timeout", KernelVersion(4, 6)),
    ("net.ipv4.tcp_keepalive_intvl", KernelVersion(4, 5)),
    ("net.ipv4.tcp_keepalive_probes", KernelVersion(4, 5)),
    ("net.ipv4.tcp_rmem", KernelVersion(4, 15)),
    ("net.ipv4.tcp_wmem", KernelVersion(4, 15)),
    ("net.ipv4.tcp_slow_start_after_idle", KernelVersion(4, 15)),
    ("net.ipv4.tcp_notsent_lowat", KernelVersion(4, 6)),
];

/// The maximum length of a sysctl name in the API.
const MAX_NAME_LEN: usize = 253;

/// Upstream's rejection reason for a pod that sets a forbidden sysctl.
pub(crate) const FORBIDDEN_REASON: &str = "SysctlForbidden";

/// Returns the rejection message if a pod sets a forbidden sysctl. `allowed` holds the operator's patterns
/// for unsafe sysctls.
pub(crate) fn rejection_message(pod: &Pod, allowed: &[String], kernel: KernelVersion) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let sysctls = spec.security_context.as_ref()?.sysctls.as_ref()?;

    for sysctl in sysctls {
        let name = normalize_sysctl(&sysctl.name);
        let is_safe = SAFE_SYSCTLS.iter().any(|(safe, since)| *safe == name && kernel >= *since);
        let is_allowed = is_safe || allowed.iter().any(|pattern| matches_pattern(pattern, &name));
        let namespace = match SysctlNamespace::from_name(&name) {
            Some(namespace) if is_allowed => namespace,
            _ => return Some(format!("forbidden sysctl: {name:?} not allowlisted")),
        };

        // In a namespace of the host, even a safe sysctl would affect the whole node.
        let is_host_namespace = match namespace {
            SysctlNamespace::Network => spec.host_network == Some(true),
            SysctlNamespace::Ipc => spec.host_ipc == Some(true),
        };
        if is_host_namespace {
            let namespace = namespace.as_str();
            return Some(format!("forbidden sysctl: {name:?} not allowed with host {namespace} enabled"));
        }
    }
    None
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    let pattern = normalize_sysctl(pattern);
    match pattern.split_once('*') {
        Some((prefix, _)) => name.starts_with(prefix),
        None => pattern == name,
    }
}

/// An invalid pattern for allowed unsafe sysctls.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SysctlPatternError {
    #[error("{pattern:?} is not a sysctl or the beginning of one and *")]
    Malformed { pattern: String },
    #[error("the sysctls {pattern:?} are not known to be namespaced")]
    NotNamespaced { pattern: String },
}

/// Validates an allowed unsafe sysctl pattern: a name, or a prefix followed by `*`, that covers only
/// namespaced sysctls.
pub(crate) fn check_pattern(pattern: &str) -> Result<(), SysctlPatternError> {
    if !is_well_formed(pattern) {
        return Err(SysctlPatternError::Malformed { pattern: pattern.to_owned() });
    }

    let normalized = normalize_sysctl(pattern);
    if SysctlNamespace::from_name(normalized.trim_suffix('*')).is_none() {
        return Err(SysctlPatternError::NotNamespaced { pattern: pattern.to_owned() });
    }
    Ok(())
}

fn is_well_formed(pattern: &str) -> bool {
    let mut segments = pattern.split(['.', '/']);
    let last = segments.next_back().unwrap_or_default();
    let is_last_valid = match last.strip_suffix('*') {
        Some(prefix) => is_segment_prefix(prefix),
        None => is_segment(last),
    };
    pattern.len() <= MAX_NAME_LEN && is_last_valid && segments.all(is_segment)
}

/// Returns whether `text` is valid between two separators of a sysctl name.
fn is_segment(text: &str) -> bool {
    !text.is_empty() && is_segment_prefix(text) && !text.ends_with(['-', '_'])
}

fn is_segment_prefix(text: &str) -> bool {
    !text.starts_with(['-', '_']) && text.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KERNEL: KernelVersion = KernelVersion(6, 1);

    fn check(name: &str, host: &str, allowed: &[&str], kernel: KernelVersion, expected: Option<&str>) {
        let mut spec =
            json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        spec[host] = true.into();
        let pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let allowed: Vec<String> = allowed.iter().map(|pattern| (*pattern).to_owned()).collect();
        let expected = expected.map(|text| format!("forbidden sysctl: {text}"));
        assert_eq!(rejection_message(&pod, &allowed, kernel), expected, "{name} with {host}");
    }

    #[test]
    fn security_sysctls_outside_safe_list_are_rejected() {
        let safe = "net.ipv4.ping_group_range";
        check(safe, "hostIPC", &[], KERNEL, None);
        check("net/ipv4/ping_group_range", "hostPID", &[], KERNEL, None);
        check("kernel.shm_rmid_forced", "hostNetwork", &[], KERNEL, None);
        let rejected = Some("\"net.ipv4.ping_group_range\" not allowed with host Net enabled");
        check(safe, "hostNetwork", &[], KERNEL, rejected);
        check("net/ipv4/ping_group_range", "hostNetwork", &[], KERNEL, rejected);
        let rejected = Some("\"kernel.shm_rmid_forced\" not allowed with host IPC enabled");
        check("kernel.shm_rmid_forced", "hostIPC", &[], KERNEL, rejected);
        check("vm.swappiness", "hostPID", &[], KERNEL, Some("\"vm.swappiness\" not allowlisted"));
        check("net.core.somaxconn", "hostPID", &[], KERNEL, Some("\"net.core.somaxconn\" not allowlisted"));
        check(
            "net.ipv4.tcp_rmem",
            "hostPID",
            &[],
            KernelVersion(4, 14),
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
    fn allowed_unsafe_sysctls_are_rejected_in_host_namespaces() {
        let rejected = Some("\"net.core.somaxconn\" not allowed with host Net enabled");
        check("net.core.somaxconn", "hostIPC", &["net.core.*"], KERNEL, None);
        check("net.core.somaxconn", "hostIPC", &["net/core/somaxconn"], KERNEL, None);
        check("net.core.somaxconn", "hostNetwork", &["net.*"], KERNEL, rejected);
        check("kernel.shmmax", "hostPID", &["kernel.shm*"], KERNEL, None);
        check("kernel.shmx", "hostPID", &["kernel.shm*"], KERNEL, Some("\"kernel.shmx\" not allowlisted"));
    }

    #[test]
    fn sysctl_patterns_must_name_namespaced_sysctls() {
        for pattern in ["kernel.msg*", "net.core.somaxconn", "net/core/*", "fs.mqueue.*", "kernel.sem"] {
            assert_eq!(check_pattern(pattern), Ok(()));
        }
        for pattern in ["", "*", "net", "vm.*", "net.*.x", "net..x", "NET.x", "kernel.*", "net.x_"] {
            assert!(check_pattern(pattern).is_err(), "{pattern}");
        }
    }
}
