//! Sysctl names: their syntax, kernel namespaces and file paths.

use std::path::PathBuf;

/// The namespace that a kernel parameter belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SysctlScope {
    /// The network namespace.
    Network,
    /// The IPC namespace.
    Ipc,
}

impl SysctlScope {
    /// As in messages to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Network => "Net",
            Self::Ipc => "IPC",
        }
    }

    /// The namespace of a normalized name; `None` for a parameter of the whole machine.
    pub fn of(name: &str) -> Option<Self> {
        const IPC: [&str; 10] = [
            "kernel.sem",
            "kernel.shmall",
            "kernel.shmmax",
            "kernel.shmmni",
            "kernel.shm_rmid_forced",
            "kernel.msgmax",
            "kernel.msgmnb",
            "kernel.msgmni",
            // What is left of `kernel.shm*` and `kernel.msg*`, as an operator may allow them.
            "kernel.shm",
            "kernel.msg",
        ];
        if name.starts_with("net.") {
            return Some(Self::Network);
        }
        (IPC.contains(&name) || name.starts_with("fs.mqueue.")).then_some(Self::Ipc)
    }
}

/// A name with dots between its parts. Whichever of dot and slash comes first separates them, and the other one stands for a dot in a part:
/// `net/ipv4/conf/eth0.100/rp_filter` is `net.ipv4.conf.eth0/100.rp_filter`.
pub fn normalize_sysctl(name: &str) -> String {
    match name.chars().find(|c| matches!(c, '.' | '/')) {
        Some('/') => swap(name),
        _ => name.to_owned(),
    }
}

/// The file of a normalized name below `/proc/sys`; `None` for a name that would lead anywhere else.
pub fn sysctl_file(name: &str) -> Option<PathBuf> {
    let path = swap(name);
    let leads_on = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
    path.split('/').all(leads_on).then(|| PathBuf::from("/proc/sys").join(path))
}

fn swap(name: &str) -> String {
    let other = |c| match c {
        '.' => '/',
        '/' => '.',
        c => c,
    };
    name.chars().map(other).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_normal_form_and_one_file() {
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
    fn parameters_of_the_machine_have_no_namespace() {
        for (name, expected) in [
            ("net.ipv4.tcp_syncookies", Some(SysctlScope::Network)),
            ("kernel.shm_rmid_forced", Some(SysctlScope::Ipc)),
            ("fs.mqueue.msg_max", Some(SysctlScope::Ipc)),
            ("kernel.hostname", None),
            ("kernel.shmx", None),
            ("vm.swappiness", None),
            ("netx.y", None),
        ] {
            assert_eq!(SysctlScope::of(name), expected, "{name}");
        }
    }
}
