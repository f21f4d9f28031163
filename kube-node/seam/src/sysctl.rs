//! Sysctl names: their syntax, kernel namespaces and file paths.

use std::path::PathBuf;

/// The Linux namespace that a sysctl belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SysctlNamespace {
    /// The network namespace.
    Network,
    /// The IPC namespace.
    Ipc,
}

impl SysctlNamespace {
    /// Returns the namespace name used in user-facing messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Network => "Net",
            Self::Ipc => "IPC",
        }
    }

    /// Returns the namespace of a normalized sysctl name, or `None` for a node-level sysctl.
    pub fn from_name(name: &str) -> Option<Self> {
        const IPC: [&str; 10] = [
            "kernel.sem",
            "kernel.shmall",
            "kernel.shmmax",
            "kernel.shmmni",
            "kernel.shm_rmid_forced",
            "kernel.msgmax",
            "kernel.msgmnb",
            "kernel.msgmni",
            // These names are the prefixes of the wildcard patterns `kernel.shm*` and `kernel.msg*`, which an
            // operator may allow as unsafe sysctls.
            "kernel.shm",
            "kernel.msg",
        ];
        if name.starts_with("net.") {
            return Some(Self::Network);
        }
        (IPC.contains(&name) || name.starts_with("fs.mqueue.")).then_some(Self::Ipc)
    }
}

/// Converts a sysctl name to dotted form. The first dot or slash determines the separator, and the other
/// character stands for a dot within a segment: `net/ipv4/conf/eth0.100/rp_filter` becomes
/// `net.ipv4.conf.eth0/100.rp_filter`.
pub fn normalize_sysctl(name: &str) -> String {
    match name.chars().find(|c| matches!(c, '.' | '/')) {
        Some('/') => swap_separators(name),
        _ => name.to_owned(),
    }
}

/// Returns the path under `/proc/sys` of a normalized sysctl name, or `None` if the name would resolve to any
/// other path.
pub fn sysctl_file(name: &str) -> Option<PathBuf> {
    let path = swap_separators(name);
    if !path.split('/').all(is_plain_file_name) {
        return None;
    }
    Some(PathBuf::from("/proc/sys").join(path))
}

fn is_plain_file_name(segment: &str) -> bool {
    !matches!(segment, "" | "." | "..") && !segment.contains('\0')
}

fn swap_separators(name: &str) -> String {
    name.chars()
        .map(|character| match character {
            '.' => '/',
            '/' => '.',
            other => other,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysctl_names_normalize_and_reject_path_traversal() {
        for (name, normal, file) in [
            ("net.core.somaxconn", "net.core.somaxconn", Some("net/core/somaxconn")),
            ("net/core/somaxconn", "net.core.somaxconn", Some("net/core/somaxconn")),
            ("net/ipv4/conf/e.1/x", "net.ipv4.conf.e/1.x", Some("net/ipv4/conf/e.1/x")),
            ("net.ipv4.conf.e/1.x", "net.ipv4.conf.e/1.x", Some("net/ipv4/conf/e.1/x")),
            ("net.//.//.kernel.hostname", "net.//.//.kernel.hostname", None),
            ("net/../kernel/hostname", "net.//.kernel.hostname", None),
            ("/etc/passwd", ".etc.passwd", None),
            ("net..x", "net..x", None),
            ("", "", None),
        ] {
            assert_eq!(normalize_sysctl(name), normal);
            assert_eq!(sysctl_file(normal), file.map(|file| PathBuf::from("/proc/sys").join(file)), "{name}");
        }
    }

    #[test]
    fn node_level_sysctls_belong_to_no_namespace() {
        for (name, expected) in [
            ("net.ipv4.tcp_syncookies", Some(SysctlNamespace::Network)),
            ("kernel.shm_rmid_forced", Some(SysctlNamespace::Ipc)),
            ("fs.mqueue.msg_max", Some(SysctlNamespace::Ipc)),
            ("kernel.hostname", None),
            ("kernel.shmx", None),
            ("vm.swappiness", None),
            ("netx.y", None),
        ] {
            assert_eq!(SysctlNamespace::from_name(name), expected, "{name}");
        }
    }
}
