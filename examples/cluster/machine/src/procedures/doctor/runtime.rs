//! Checks the container runtime, and can start a container if it is the embedded one.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, shell};
use kube_node_host::{mount_table, user_namespace};

use super::DoctorOptions;
use crate::config::{MachineConfig, RuntimeChoice};
use crate::host::preflight::{self, PreflightCheckResult, disk};
use crate::host::severity::Severity;
use crate::host::{helper_hook, neighbors};
use crate::procedures::helper_process::HelperProcess;
use crate::state::last_runtime;

pub(super) async fn check(machine: &MachineConfig, options: &DoctorOptions) -> Vec<PreflightCheckResult> {
    let mut findings = preflight::runtime::check(machine);
    if let Some(conflict) = check_neighbors(machine) {
        findings.push(conflict);
    }

    let has_failed = findings.iter().any(|finding| finding.level == Some(Severity::Error));
    if !options.run_container || has_failed || !is_embedded(machine) || !helper_hook::is_installed() {
        return findings;
    }

    findings.push(match start_container(machine).await {
        Ok(()) => PreflightCheckResult::ok("a test container has run"),
        Err(error) => {
            PreflightCheckResult::failure(format!("a test container has failed: {error}"), remedy())
        }
    });
    findings
}

fn check_neighbors(machine: &MachineConfig) -> Option<PreflightCheckResult> {
    let other = neighbors::other_runtime_dir(machine)?;

    let other = shell::quote(&other);
    Some(PreflightCheckResult::failure(
        format!("{other} already runs containers in this host's network"),
        format!("pass `--data-dir {other}` to check that cluster, or use `cluster create NAME` for another"),
    ))
}

fn is_embedded(machine: &MachineConfig) -> bool {
    machine.runtime() == RuntimeChoice::Embedded && !last_runtime::is_custom(machine)
}

async fn start_container(machine: &MachineConfig) -> Result<(), Failure> {
    let dir = disk::nearest_existing_dir(&std::path::absolute(&machine.data_dir)?).to_owned();
    tokio::task::spawn_blocking(move || HelperProcess::TrialPod.run(&dir)).await?
}

/// Returns the remedy for a failed test container, which is empty unless the host shows a known cause.
fn remedy() -> &'static str {
    let is_unprivileged = !host::is_root() || user_namespace::is_nested();
    let mounts = mount_table::read().unwrap_or_default();

    // A user namespace gets no new procfs if a part of the host's is covered.
    if is_unprivileged && mounts.iter().any(|mount| covers_proc(&mount.point)) {
        "unmount what covers parts of /proc; in Docker, pass --security-opt systempaths=unconfined"
    } else {
        ""
    }
}

fn covers_proc(point: &Path) -> bool {
    // The kernel's own empty mount points hide nothing.
    let harmless = ["/proc", "/proc/fs/nfsd", "/proc/sys/fs/binfmt_misc", "/proc/xen"];
    point.starts_with("/proc") && harmless.iter().all(|path| point != Path::new(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doctor_blames_only_mounts_that_cover_proc() {
        assert!(covers_proc("/proc/kcore".as_ref()));
        for point in ["/proc", "/proc/sys/fs/binfmt_misc", "/processes"] {
            assert!(!covers_proc(point.as_ref()), "{point}");
        }
    }
}
