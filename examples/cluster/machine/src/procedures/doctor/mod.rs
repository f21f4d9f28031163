//! `cluster doctor`: checks of the host, the data directory and the running machine, each with a remedy.

mod bundle;
mod certificates;
mod disk;
mod network;
mod runtime;
mod store;

use std::path::Path;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir;

use super::admin;
use super::admin::status::StatusReport;
use crate::components::health::{Condition, Reason};
use crate::config::{JoinRequest, MachineConfig};
use crate::host::preflight::{PreflightCheckResult, kernel};
use crate::host::rootless;
use crate::host::severity::Severity;
use crate::resolve::ranges;
use crate::state::membership::ControlPlaneMembership;
use crate::state::{joined, last_runtime, node_name};

/// The options of [`diagnose`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DoctorOptions {
    /// Whether the embedded runtime runs a test container, with temporary files in the data directory or its nearest
    /// parent. Requires that the program has called [`run_helper`](crate::run_helper). Default: `false`.
    pub run_container: bool,
    /// The networks of all nodes, for the firewall commands. Default: the subnets of this node's private addresses.
    pub allow_nodes: Vec<IpNet>,
    /// The networks of the control plane nodes, to which the firewall commands open etcd. Default: those of all
    /// nodes if this machine is an etcd member, and otherwise none.
    pub allow_control_plane: Vec<IpNet>,
}

/// The cluster or node under diagnosis.
struct PreflightCheckContext {
    machine: MachineConfig,
    /// Whether the machine has never been started.
    is_new: bool,
    is_worker: bool,
    is_running: bool,
}

/// The result of one check of [`doctor`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The subject of the check, such as `config`, `kernel` or `ports`.
    pub subject: &'static str,
    /// `None` if the check has passed.
    pub severity: Option<Severity>,
    /// The result. The text is for people.
    pub message: String,
    /// A suggested fix, which may be empty.
    pub remedy: String,
}

impl Finding {
    fn new(subject: &'static str, result: PreflightCheckResult) -> Self {
        Self { subject, severity: result.level, message: result.message, remedy: result.remedy }
    }
}

impl From<Condition> for PreflightCheckResult {
    fn from(condition: Condition) -> Self {
        Self { level: Some(condition.severity), message: condition.cause, remedy: condition.remedy }
    }
}

impl PreflightCheckContext {
    async fn new(machine: MachineConfig) -> Result<Self, Failure> {
        let dir = &machine.data_dir;
        let has_joined = joined::has_joined(dir);
        let stored =
            if has_joined { Some(MachineConfig::stored(dir)?) } else { ranges::load_saved(&machine)? };

        let is_member = matches!(ControlPlaneMembership::read(dir), Ok(Some(_)));
        let is_worker = has_joined && !is_member && !dir.join("pki/ca.key").exists();
        // `cluster prepare` writes a CA before the first start.
        let has_started = dir.join("pki").exists() && !admin::is_only_prepared(dir);
        let is_new = !has_started && stored.is_none();
        let is_running = state_dir::holder(dir).is_some();

        // Another machine may own a cluster-wide setting, and a first start may replace a default CIDR. The check of
        // the configuration reports a failed merge.
        let effective = admin::effective_config(machine.clone()).await;
        let mut machine = last_runtime::apply(node_name::apply(stored.unwrap_or(machine)));
        if let Ok(effective) = effective {
            machine.cluster = effective.cluster;
            machine.ranges = effective.ranges;
        }
        Ok(Self { machine, is_new, is_worker, is_running })
    }
}

async fn check_config(machine: MachineConfig) -> PreflightCheckResult {
    let request = joined::has_joined(&machine.data_dir).then(JoinRequest::default);
    match admin::validate_config(machine, request.as_ref()).await {
        Ok(()) => PreflightCheckResult::ok("the settings and the data directory are valid"),
        Err(error) => PreflightCheckResult::failure(error.to_string(), ""),
    }
}

/// Checks whether this host can run a node with the given configuration. Changes nothing, and runs no container.
pub async fn doctor(config: &MachineConfig) -> Vec<Finding> {
    diagnose(config, &DoctorOptions::default()).await
}

/// Runs [`doctor`] with the options of its command.
pub async fn diagnose(config: &MachineConfig, options: &DoctorOptions) -> Vec<Finding> {
    let machine = config.clone().normalized_if_valid();
    let mut findings = vec![Finding::new("config", check_config(machine.clone()).await)];

    match PreflightCheckContext::new(machine).await {
        Ok(target) => findings.extend(check_host_and_data(&target, options).await),
        Err(error) => {
            findings.push(Finding::new("data", PreflightCheckResult::failure(error.to_string(), "")))
        }
    }
    findings
}

/// Writes a support bundle to the new `file`: a gzipped tar archive of the `results`, the status, the settings and the
/// control plane's logs, with credentials redacted.
pub async fn write_bundle(config: MachineConfig, results: String, file: &Path) -> Result<(), Failure> {
    bundle::write(&node_name::apply(config.normalized_if_valid()), results, file).await
}

async fn check_host_and_data(target: &PreflightCheckContext, options: &DoctorOptions) -> Vec<Finding> {
    let machine = &target.machine;
    let mut findings = Vec::new();

    findings.extend(about("kernel", kernel::kernel(machine)));
    findings.extend(about("runtime", runtime::check(machine, options).await));
    if !rootless::is_requested(machine) {
        findings.extend(about("cgroups", kernel::cgroups()));
        findings.extend(about("firewall", network::firewall(target, options).await));
    }
    findings.extend(about("ports", network::ports(target)));
    findings.extend(about("ranges", network::address_ranges(target)));
    findings.push(Finding::new("clock", certificates::clock(&machine.data_dir).await));

    findings.extend(about("disk", disk::check(machine)));
    findings.extend(about("certificates", certificates::check(machine)));
    findings.extend(about("store", store::check(target).await));
    if target.is_running {
        findings.extend(about("health", check_health(machine).await));
    }
    findings
}

/// Turns the results of one check into findings about `subject`.
fn about(subject: &'static str, results: Vec<PreflightCheckResult>) -> impl Iterator<Item = Finding> {
    results.into_iter().map(move |result| Finding::new(subject, result))
}

/// Returns the conditions of the running machine, except for the parts that have a check of their own.
async fn check_health(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    let report = match StatusReport::gather(&machine.data_dir).await {
        Ok(report) => report,
        Err(error) => return vec![PreflightCheckResult::failure(error.to_string(), "")],
    };

    let problems = report
        .conditions
        .into_iter()
        .filter(|fault| fault.node == report.node && !has_own_check(&fault.condition))
        .map(|fault| PreflightCheckResult::from(fault.condition));
    PreflightCheckResult::problems_or_ok(problems, "the running machine has no fault")
}

fn has_own_check(condition: &Condition) -> bool {
    // A failed renewal cannot be seen in the certificates' files.
    matches!(condition.part.as_str(), "disk" | "certificates")
        && !condition.is(Reason::CertificateRenewalFailed)
}
