//! `cluster doctor`: read-only preflight checks that report host problems and how to fix them.

mod certificates;
mod disk;
mod kernel;
mod network;
mod runtime;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir;

use crate::{JoinRequest, MachineConfig, admin, join, ranges};
pub(super) use disk::pressure as disk_pressure;
pub(super) use kernel::unenforced_limits;
pub(super) use runtime::{MODULES_REMEDY, check_host};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckSeverity {
    Ok,
    Warning,
    Failure,
}

/// One result of a preflight check.
#[derive(Debug)]
struct PreflightCheckResult {
    level: CheckSeverity,
    message: String,
    remedy: String,
}

impl PreflightCheckResult {
    fn ok(message: impl Into<String>) -> Self {
        Self { level: CheckSeverity::Ok, message: message.into(), remedy: String::new() }
    }

    fn warning(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: CheckSeverity::Warning, message: message.into(), remedy: remedy.into() }
    }

    fn failure(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: CheckSeverity::Failure, ..Self::warning(message, remedy) }
    }

    /// Returns the failed checks and warnings in `problems`, or a single OK result if there are none.
    fn problems_or_ok(problems: impl IntoIterator<Item = Self>, ok_message: impl Into<String>) -> Vec<Self> {
        let problems: Vec<_> = problems.into_iter().collect();
        if problems.is_empty() { vec![Self::ok(ok_message)] } else { problems }
    }

    fn render(&self, subject: &str) -> String {
        let level = match self.level {
            CheckSeverity::Ok => "ok",
            CheckSeverity::Warning => "warning",
            CheckSeverity::Failure => "FAILED",
        };
        let remedy = if self.remedy.is_empty() {
            String::new()
        } else {
            format!("\n{:24}remedy: {}", "", self.remedy)
        };
        format!("  {level:<8} {subject:<13}{}{remedy}", self.message)
    }
}

/// The cluster or node under diagnosis.
struct PreflightCheckContext {
    machine: MachineConfig,
    /// Whether the machine has never been started.
    is_new: bool,
    is_worker: bool,
    is_running: bool,
}

impl PreflightCheckContext {
    fn new(machine: MachineConfig) -> Result<Self, Failure> {
        let joined = join::has_joined(&machine.data_dir)
            .then(|| MachineConfig::stored(&machine.data_dir))
            .transpose()?;
        let is_worker = joined.is_some() && !machine.data_dir.join("pki/ca.key").exists();
        let stored = joined.map_or_else(|| ranges::load_saved(&machine), |joined| Ok(Some(joined)))?;
        let (is_new, is_running) = (
            !machine.data_dir.join("pki").exists() && stored.is_none(),
            state_dir::holder(&machine.data_dir).is_some(),
        );
        Ok(Self { machine: stored.unwrap_or(machine), is_new, is_worker, is_running })
    }
}

async fn check_config(machine: MachineConfig) -> PreflightCheckResult {
    let request = join::has_joined(&machine.data_dir).then(JoinRequest::default);
    match admin::validate_config(machine, request.as_ref()).await {
        Ok(()) => PreflightCheckResult::ok("the settings and the data directory are valid"),
        Err(error) => PreflightCheckResult::failure(error.to_string(), ""),
    }
}

/// Checks whether this host can run a node with the given configuration, and prints each result with a
/// suggested fix. Changes nothing.
///
/// # Errors
/// Fails if any check fails. Warnings are not errors.
pub async fn doctor(machine: MachineConfig) -> Result<(), Failure> {
    let configuration = check_config(machine.clone()).await;
    let target = PreflightCheckContext::new(machine)?;
    let is_rootless = crate::rootless::is_requested(&target.machine);
    let checks = [
        ("config", vec![configuration]),
        ("kernel", kernel::kernel(&target.machine)),
        ("runtime", runtime::check(&target.machine)),
        ("cgroups", if is_rootless { Vec::new() } else { kernel::cgroups() }),
        ("firewall", if is_rootless { Vec::new() } else { network::firewall(&target).await }),
        ("ports", network::ports(&target)),
        ("ranges", network::address_ranges(&target)),
        ("clock", certificates::clock(&target.machine.data_dir).await),
        ("disk", disk::check(&target.machine)),
        ("certificates", certificates::check(&target.machine.data_dir)),
    ];
    let findings =
        checks.iter().flat_map(|(subject, findings)| findings.iter().map(move |finding| (subject, finding)));
    findings.clone().for_each(|(subject, finding)| Progress::new().say(&finding.render(subject)));
    match findings.filter(|(_, finding)| finding.level == CheckSeverity::Failure).count() {
        0 => Ok(()),
        1 => Err("1 check has failed".into()),
        failed => Err(format!("{failed} checks have failed").into()),
    }
}
