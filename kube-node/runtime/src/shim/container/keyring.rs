//! Isolates a container from the kernel keyrings of the node and of other containers.
//!
//! Under root, each container gets its own session keyring. In a user namespace, those would count towards an unprivileged
//! user's quota of 200 keys, which that user's other programs need too. They would not isolate containers either,
//! because root in each maps to the same UID and user keyring. So there, a seccomp filter denies the keyring syscalls.

use std::ffi::{CStr, CString};

use kube_node_host::oci::{Seccomp, SeccompAction, Syscall};
use kube_node_host::user_namespace;
use rustix::io::Errno;

use super::{ErrorContext, Result, SetupError};
use crate::shim::seccomp::{SeccompFilter, host_architectures};
use crate::shim::sys;

/// Replaces this process's session keyring. Needs `CAP_SYS_ADMIN` in its user namespace.
pub(super) fn isolate(cgroup: &str) -> Result<()> {
    if user_namespace::is_nested() {
        // A failure is not reported, because a keyring of the container's own still keeps it from the node's.
        let denied = deny_access();
        if denied.is_ok() {
            return Ok(());
        }
    }

    // The keyring is named after the cgroup, so that exec processes share the container's.
    join(&CString::new(format!("_ses.{cgroup}")).during(|| "name the session keyring".into())?)
}

fn deny_access() -> Result<()> {
    // The kernel searches the session keyring implicitly, such as for fscrypt keys. The new one stays empty, because
    // every process that possesses it is denied `add_key`.
    join(c"_ses.empty")?;

    let names = ["add_key", "keyctl", "request_key"].map(str::to_owned).into();
    // Programs treat `ENOSYS` as a kernel without keyring support, and continue.
    let errno_ret = Some(libc::ENOSYS.unsigned_abs());
    let profile = Seccomp {
        default_action: SeccompAction::Allow,
        default_errno_ret: None,
        architectures: host_architectures(),
        // Before Linux 5.16, a filter would otherwise slow the container down with Spectre mitigations.
        flags: vec!["SECCOMP_FILTER_FLAG_SPEC_ALLOW".to_owned()],
        syscalls: vec![Syscall { names, action: SeccompAction::Errno, errno_ret, args: Vec::new() }],
    };
    sys::install_filter(&SeccompFilter::compile(&profile)?).during(|| "deny access to keyrings".into())
}

fn join(name: &CStr) -> Result<()> {
    let Err(error) = sys::join_session_keyring(name) else { return Ok(()) };
    match Errno::from_io_error(&error) {
        // The kernel has no keyrings, or the node's seccomp filter denies them, which its containers inherit.
        Some(Errno::NOSYS | Errno::PERM) => Ok(()),
        Some(Errno::DQUOT) => Err(SetupError::KeyringQuota),
        _ => Err(SetupError::Io { operation: "create the session keyring".to_owned(), cause: error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyring_calls_fail_once_access_is_denied() {
        // Session keyrings and seccomp filters belong to a thread.
        let confined = std::thread::spawn(|| {
            rustix::thread::set_no_new_privs(true).unwrap();
            deny_access().unwrap();
            sys::join_session_keyring(c"_ses.empty").unwrap_err()
        });
        assert_eq!(Errno::from_io_error(&confined.join().unwrap()), Some(Errno::NOSYS));
    }
}
