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

impl From<Condition> for PreflightCheckResult {
    fn from(condition: Condition) -> Self {
        Self { level: Some(condition.severity), message: condition.cause, remedy: condition.remedy }
    }
}

impl PreflightCheckContext {
    async fn new(machine: MachineConfig) -> Result<Self, Failure> {
        let joined = joined::has_joined(&machine.data_dir)
            .then(|| MachineConfig::stored(&machine.data_dir))
            .transpose()?;
        let is_member = matches!(ControlPlaneMembership::read(&machine.data_dir), Ok(Some(_)));
        let is_worker = joined.is_some() && !is_member && !machine.data_dir.join("pki/ca.key").exists();
        let stored = joined.map_or_else(|| ranges::load_saved(&machine), |joined| Ok(Some(joined)))?;
        let has_started =
            machine.data_dir.join("pki").exists() && !admin::is_only_prepared(&machine.data_dir);
        let is_new = !has_started && stored.is_none();
        let is_running = state_dir::holder(&machine.data_dir).is_some();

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
    let mut results = vec![("config", check_config(machine.clone()).await)];

    match PreflightCheckContext::new(machine).await {
        Ok(target) => results.extend(check_host_and_data(&target, options).await),
        Err(error) => results.push(("data", PreflightCheckResult::failure(error.to_string(), ""))),
    }

    let finding = |(subject, PreflightCheckResult { level, message, remedy })| Finding {
        subject,
        severity: level,
        message,
        remedy,
    };
    results.into_iter().map(finding).collect()
}

/// Writes a support bundle to the new `file`: a gzipped tar archive of the `results`, the status, the settings and the
/// control plane's logs, with credentials redacted.
pub async fn write_bundle(config: MachineConfig, results: String, file: &Path) -> Result<(), Failure> {
    bundle::write(&node_name::apply(config.normalized_if_valid()), results, file).await
}

async fn check_host_and_data(
    target: &PreflightCheckContext,
    options: &DoctorOptions,
) -> Vec<(&'static str, PreflightCheckResult)> {
    let is_rootless = rootless::is_requested(&target.machine);
    let checks = [
        ("kernel", kernel::kernel(&target.machine)),
        ("runtime", runtime::check(&target.machine, options).await),
        ("cgroups", if is_rootless { Vec::new() } else { kernel::cgroups() }),
        ("firewall", if is_rootless { Vec::new() } else { network::firewall(target, options).await }),
        ("ports", network::ports(target)),
        ("ranges", network::address_ranges(target)),
        ("clock", certificates::clock(&target.machine.data_dir).await),
        ("disk", disk::check(&target.machine)),
        ("certificates", certificates::check(&target.machine)),
        ("store", store::check(target).await),
        ("health", if target.is_running { check_health(&target.machine).await } else { Vec::new() }),
    ];

    let with_subject =
        |(subject, findings): (_, Vec<_>)| findings.into_iter().map(move |finding| (subject, finding));
    checks.into_iter().flat_map(with_subject).collect()
}

/// Returns the conditions of the running machine, except for the parts that have a check of their own.
async fn check_health(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    let report = match StatusReport::gather(&machine.data_dir).await {
        Ok(report) => report,
        Err(error) => return vec![PreflightCheckResult::failure(error.to_string(), "")],
    };

    let own = report.conditions.into_iter().filter(|it| it.node == report.node).map(|it| it.condition);
    let unchecked = own.filter(|condition| {
        !["disk", "certificates"].contains(&condition.part.as_str())
            || condition.is(Reason::CertificateRenewalFailed)
    });
    PreflightCheckResult::problems_or_ok(unchecked.map(Into::into), "the running machine has no fault")
}
