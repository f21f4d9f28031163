//! Checks, by trying, that the embedded runtime can run pods. Startup runs these checks too.

use std::io;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_node::internal::shim::node;
use rustix::io::Errno;
use rustix::thread::{CapabilitySet, capabilities};

use super::{PreflightCheckResult, disk, kernel};
use crate::config::{MachineConfig, RuntimeChoice};
use crate::host::rootless::{self, Limitation};
use crate::host::severity::Severity;
use crate::state::last_runtime;

pub(crate) const MODULES_REMEDY: &str =
    "install the modules of the running kernel, or reboot if the kernel was upgraded";
const REQUIRED_CAPABILITIES: CapabilitySet = CapabilitySet::SYS_ADMIN
    .union(CapabilitySet::NET_ADMIN)
    .union(CapabilitySet::SYS_CHROOT)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::CHOWN)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::DAC_OVERRIDE);

/// Fails with the causes and remedies if this process cannot run pods with their files in `dir`.
pub(crate) fn check_host(dir: &Path) -> Result<(), Failure> {
    let findings = kernel::version().into_iter().chain(probe(dir)).chain(kernel::cgroups());
    let failures = findings.filter(|finding| finding.level == Some(Severity::Error));
    let texts: Vec<_> = failures.map(|finding| format!("{} ({})", finding.message, finding.remedy)).collect();
    if texts.is_empty() {
        Ok(())
    } else {
        Err(ErrorKind::UnsupportedHost.because(format!("this host cannot run pods: {}", texts.join("; "))))
    }
}

/// Checks the runtime that startup would use.
pub(crate) fn check(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    if last_runtime::is_custom(machine) {
        return Vec::new();
    }

    let dir = disk::nearest_existing_dir(&machine.data_dir);
    if rootless::is_requested(machine) {
        return match rootless::check_options(machine).and_then(|()| rootless::survey(&machine.data_dir, dir))
        {
            Ok(limitations) => PreflightCheckResult::problems_or_ok(
                limitations.into_iter().map(PreflightCheckResult::from),
                "rootless, with several users, outbound traffic and limits",
            ),
            Err(error) => vec![PreflightCheckResult::failure(error.to_string(), "")],
        };
    }

    if machine.runtime() != RuntimeChoice::Embedded {
        return Vec::new();
    }
    PreflightCheckResult::problems_or_ok(probe(dir), "overlayfs and veth work")
}

impl From<Limitation> for PreflightCheckResult {
    fn from(Limitation { message, remedy }: Limitation) -> Self {
        Self::warning(message, remedy)
    }
}

fn probe(dir: &Path) -> Vec<PreflightCheckResult> {
    let effective = capabilities(None).map_or(REQUIRED_CAPABILITIES, |sets| sets.effective);
    if let Some(missing) = missing_capabilities(effective) {
        return vec![missing];
    }

    let mut failures = Vec::new();
    // A disk without room for the scratch directory does not prove the host unfit.
    if let Ok(scratch) = tempfile::Builder::new().prefix(".probe").tempdir_in(dir)
        && let Err(error) = node::probe_overlay(scratch.path())
        && let Some(failure) = overlay_failure(&error, dir, disk::unsupported_file_system(dir))
    {
        failures.push(failure);
    }
    if let Err(error) = node::probe_veth()
        && let Some(failure) = veth_failure(&error)
    {
        failures.push(failure);
    }
    failures
}

fn missing_capabilities(effective: CapabilitySet) -> Option<PreflightCheckResult> {
    let missing = REQUIRED_CAPABILITIES.difference(effective);
    if missing.is_empty() {
        return None;
    }

    let names: Vec<_> = missing.iter_names().map(|(name, _)| format!("CAP_{name}")).collect();
    let remedy = "run as root with all capabilities; a container must be privileged";
    Some(PreflightCheckResult::failure(format!("this process lacks {}", names.join(", ")), remedy))
}

/// Only errors that prove the host unfit count. A node with a full disk must start, so that it can evict pods.
fn overlay_failure(error: &io::Error, dir: &Path, file_system: Option<&str>) -> Option<PreflightCheckResult> {
    let dir = dir.display();
    let remedy = "set --data-dir to a directory on another file system";

    Some(match (Errno::from_io_error(error)?, file_system) {
        (Errno::NODEV, _) => PreflightCheckResult::failure("the kernel has no overlayfs", MODULES_REMEDY),
        (Errno::INVAL, Some(name)) => PreflightCheckResult::failure(format!("{dir} is on {name}"), remedy),
        (Errno::INVAL, None) => {
            PreflightCheckResult::failure(format!("overlayfs cannot write to {dir}"), remedy)
        }
        (Errno::PERM | Errno::NOSYS, _) => denied("mounting overlayfs"),
        _ => return None,
    })
}

fn veth_failure(error: &io::Error) -> Option<PreflightCheckResult> {
    match Errno::from_io_error(error)? {
        Errno::OPNOTSUPP => Some(PreflightCheckResult::failure("the kernel has no veth", MODULES_REMEDY)),
        Errno::PERM => Some(denied("creating network namespaces")),
        _ => None,
    }
}

fn denied(action: &str) -> PreflightCheckResult {
    PreflightCheckResult::failure(
        format!("{action} is denied"),
        "allow it in this process's seccomp or AppArmor profile",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preflight_names_missing_capabilities() {
        assert!(missing_capabilities(CapabilitySet::all() - CapabilitySet::SYS_RESOURCE).is_none());
        let finding = missing_capabilities(CapabilitySet::all() - CapabilitySet::NET_ADMIN).unwrap();
        assert_eq!(finding.message, "this process lacks CAP_NET_ADMIN");
    }

    #[test]
    fn preflight_refuses_overlayfs_but_not_a_full_disk() {
        let message = |errno: Errno, file_system| {
            overlay_failure(&errno.into(), Path::new("/data"), file_system).map(|finding| finding.message)
        };
        assert_eq!(message(Errno::INVAL, Some("overlayfs")).unwrap(), "/data is on overlayfs");
        assert_eq!(message(Errno::NODEV, None).unwrap(), "the kernel has no overlayfs");
        assert_eq!(message(Errno::NOSPC, None), None);
    }
}
