//! `cluster doctor`: what on this machine would keep a cluster from working, and the remedy. It changes nothing.

mod certificates;
mod disk;
mod kernel;
mod network;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir;

use crate::{JoinRequest, MachineConfig, admin, join, ranges};
pub(super) use disk::pressure as disk_pressure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Ok,
    Warning,
    Failure,
}

/// What one check has found.
#[derive(Debug)]
struct Finding {
    level: Level,
    what: String,
    remedy: String,
}

impl Finding {
    fn ok(what: impl Into<String>) -> Self {
        Self { level: Level::Ok, what: what.into(), remedy: String::new() }
    }

    fn warning(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: Level::Warning, what: what.into(), remedy: remedy.into() }
    }

    fn failure(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: Level::Failure, ..Self::warning(what, remedy) }
    }

    /// The faults, or that all is well.
    fn all(faults: impl IntoIterator<Item = Self>, well: impl Into<String>) -> Vec<Self> {
        let faults: Vec<_> = faults.into_iter().collect();
        if faults.is_empty() { vec![Self::ok(well)] } else { faults }
    }

    fn lines(&self, subject: &str) -> String {
        let level = match self.level {
            Level::Ok => "ok",
            Level::Warning => "warning",
            Level::Failure => "FAILED",
        };
        let remedy = if self.remedy.is_empty() {
            String::new()
        } else {
            format!("\n{:24}remedy: {}", "", self.remedy)
        };
        format!("  {level:<8} {subject:<13}{}{remedy}", self.what)
    }
}

/// The cluster or node that is asked about.
struct Target {
    machine: MachineConfig,
    /// It has never been started.
    is_new: bool,
    is_worker: bool,
    runs: bool,
}

impl Target {
    fn of(machine: MachineConfig) -> Result<Self, Failure> {
        let joined = join::has_joined(&machine.data_dir)
            .then(|| MachineConfig::stored(&machine.data_dir))
            .transpose()?;
        let is_worker = joined.is_some() && !machine.data_dir.join("pki/ca.key").exists();
        let known = joined.map_or_else(|| ranges::remembered(&machine), |joined| Ok(Some(joined)))?;
        let (is_new, runs) = (
            !machine.data_dir.join("pki").exists() && known.is_none(),
            state_dir::holder(&machine.data_dir).is_some(),
        );
        Ok(Self { machine: known.unwrap_or(machine), is_new, is_worker, runs })
    }
}

async fn configuration(machine: MachineConfig) -> Finding {
    let request = join::has_joined(&machine.data_dir).then(JoinRequest::default);
    match admin::validate_config(machine, request.as_ref()).await {
        Ok(()) => Finding::ok("the settings and the data directory are valid"),
        Err(error) => Finding::failure(error.to_string(), ""),
    }
}

/// Checks whether this host can run a machine so configured, and prints every finding with its remedy. Changes nothing.
///
/// # Errors
/// If a finding is a failure.
pub async fn doctor(machine: MachineConfig) -> Result<(), Failure> {
    let configuration = configuration(machine.clone()).await;
    let target = Target::of(machine)?;
    let checks = [
        ("config", vec![configuration]),
        ("kernel", kernel::kernel(&target.machine)),
        ("cgroups", kernel::cgroups()),
        ("firewall", network::firewall(&target).await),
        ("ports", network::ports(&target)),
        ("ranges", network::address_ranges(&target)),
        ("clock", certificates::clock(&target.machine.data_dir).await),
        ("disk", disk::check(&target.machine)),
        ("certificates", certificates::check(&target.machine.data_dir)),
    ];
    let findings =
        checks.iter().flat_map(|(subject, findings)| findings.iter().map(move |finding| (subject, finding)));
    findings.clone().for_each(|(subject, finding)| Progress::new().say(&finding.lines(subject)));
    match findings.filter(|(_, finding)| finding.level == Level::Failure).count() {
        0 => Ok(()),
        1 => Err("1 check has failed".into()),
        failed => Err(format!("{failed} checks have failed").into()),
    }
}
