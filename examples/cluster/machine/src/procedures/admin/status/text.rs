//! Formats a status report for people.

use std::fmt;

use kube_cluster_programs::table::format_table;

use super::clocks::MAX_SKEW_SECONDS;
use super::{
    BackupStatus, CertificateStatus, KubeletState, MachineStatus, NodeCondition, ProcessState, ProcessStatus,
    StatusReport, StoreFilesStatus,
};
use crate::components::health::checks::format_bytes;
use crate::components::health::facts::StoreFacts;
use crate::host::severity::Severity;

/// The width of the column with the sections' titles.
const TITLE_WIDTH: usize = 14;
/// The maximum number of backups or nodes that a section names.
const MAX_NAMES: usize = 10;

/// Shows the sections and the warnings, as `cluster status` does.
impl fmt::Display for StatusReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&render(self))
    }
}

impl StatusReport {
    /// Describes the conditions that are errors, each with its remedy. The text is for people.
    pub fn faults(&self) -> String {
        conditions(self, Severity::Error).join("\n")
    }
}

fn render(report: &StatusReport) -> String {
    let containers = report.simulated.then(|| "simulated: no pod on this machine really runs".to_owned());
    let api = report.api_server_version.as_ref().map(|version| format!("{version}\n{}", machines(report)));
    let sections = [
        ("process", Some(process(&report.process))),
        ("cluster", report.cluster.clone()),
        ("containers", containers),
        ("certificates", Some(certificates(&report.certificates))),
        ("last backup", report.backup.as_ref().map(last_backup)),
        ("other backups", report.backup.as_ref().and_then(other_backups)),
        ("etcd", report.store.as_ref().map(store)),
        ("store files", report.store_files.as_ref().map(store_files)),
        ("API server", api),
        ("simulated", simulated_nodes(&report.machines)),
        ("kubelets", kubelets(&report.machines)),
        ("clocks", clocks(&report.machines)),
        ("tolerance", tolerance(report)),
        ("rollout", report.rollout.as_ref().map(|rollout| rollout.text())),
    ];

    let indented_newline = format!("\n{}", " ".repeat(TITLE_WIDTH));
    let mut lines = Vec::new();
    for (title, text) in sections {
        if let Some(text) = text {
            lines.push(format!("{title:<TITLE_WIDTH$}{}", text.replace('\n', &indented_newline)));
        }
    }
    for warning in conditions(report, Severity::Warning) {
        lines.push(format!("warning: {warning}"));
    }
    lines.join("\n")
}

fn conditions(report: &StatusReport, severity: Severity) -> Vec<String> {
    report.conditions.iter().filter(|fault| fault.condition.severity == severity).map(describe).collect()
}

fn describe(NodeCondition { node, condition }: &NodeCondition) -> String {
    format!("node {node}: {} ({})\n  remedy: {}", condition.cause, condition.reason, condition.remedy)
}

fn process(process: &ProcessStatus) -> String {
    match process.state {
        ProcessState::Running => format!("running, release {}", process.build),
        ProcessState::Starting => "starting".to_owned(),
        ProcessState::Stopped => "stopped".to_owned(),
    }
}

fn certificates(certificates: &CertificateStatus) -> String {
    let Some(until) = certificates.valid_until else { return "none".to_owned() };

    let summary = format!("{}, valid until {} or later", certificates.count, until.strftime("%F"));
    match &certificates.rotation {
        Some(step) => format!("{summary}; key rotation in progress: {step}"),
        None => summary,
    }
}

fn last_backup(backups: &BackupStatus) -> String {
    let directory = backups.directory.display();
    match (&backups.last, backups.time) {
        (Some(last), Some(time)) => format!("{}, {directory}/{last}", time.strftime("%F %T UTC")),
        _ => format!("none in {directory}"),
    }
}

fn other_backups(backups: &BackupStatus) -> Option<String> {
    let count = backups.others.len();
    if count == 0 {
        return None;
    }

    let newest: Vec<_> = backups.others.iter().rev().take(MAX_NAMES).map(String::as_str).collect();
    let newest = newest.join("\n");
    Some(format!("{count} that this machine has no record of writing, which never expire:\n{newest}"))
}

fn store(store: &StoreFacts) -> String {
    let rows = store.members.iter().map(|member| {
        let state = format!("{:?}", member.state).to_lowercase();
        [member.name.clone(), member.id.clone(), member.peer_url.clone(), state]
    });
    let table = format_table(["MEMBER", "ID", "PEER URL", "STATE"], rows);

    // A quota of zero means that there is none.
    let size = format_bytes(store.size_bytes);
    let usage = match (store.size_bytes * 100).checked_div(store.quota_bytes) {
        Some(percent) => format!("{size} of {} ({percent} %)", format_bytes(store.quota_bytes)),
        None => size,
    };
    format!("revision {}, {usage}\n{table}", store.revision)
}

fn store_files(files: &StoreFilesStatus) -> String {
    match files {
        StoreFilesStatus::Intact => "intact".to_owned(),
        StoreFilesStatus::Unreadable(_) => "unreadable".to_owned(),
        StoreFilesStatus::Unchecked(cause) => format!("not checked: {cause}"),
    }
}

fn simulated_nodes(machines: &[MachineStatus]) -> Option<String> {
    let names: Vec<_> =
        machines.iter().filter(|machine| machine.simulated).map(|machine| machine.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }

    let shown = if names.len() > MAX_NAMES {
        format!("{} and {} more", names[..MAX_NAMES].join(", "), names.len() - MAX_NAMES)
    } else {
        names.join(", ")
    };
    Some(format!("no pod really runs on {shown}"))
}

fn kubelets(machines: &[MachineStatus]) -> Option<String> {
    let checked = machines.iter().filter(|machine| machine.kubelet != KubeletState::Unchecked).count();
    if checked == 0 {
        return None;
    }

    let reachable = machines.iter().filter(|machine| machine.kubelet == KubeletState::Reachable).count();
    Some(format!("{reachable} of {checked} answer{}", unchecked_suffix(machines.len() - checked)))
}

fn clocks(machines: &[MachineStatus]) -> Option<String> {
    let skews: Vec<_> = machines.iter().filter_map(|machine| machine.clock_skew_seconds).collect();
    let checked = skews.len();
    // A single clock has nothing to agree with.
    if checked < 2 {
        return None;
    }

    let agreeing = skews.iter().filter(|skew| skew.abs() <= MAX_SKEW_SECONDS).count();
    let suffix = unchecked_suffix(machines.len() - checked);
    Some(format!("{agreeing} of {checked} agree within {MAX_SKEW_SECONDS} s{suffix}"))
}

fn unchecked_suffix(count: usize) -> String {
    if count == 0 { String::new() } else { format!("; {count} not checked") }
}

fn tolerance(report: &StatusReport) -> Option<String> {
    let caveat = if report.store.is_none() { ", if the external store stays available" } else { "" };
    Some(match report.failure_tolerance? {
        0 => "no control plane machine may fail".to_owned(),
        1 => format!("1 control plane machine may fail{caveat}"),
        count => format!("{count} control plane machines may fail{caveat}"),
    })
}

fn machines(report: &StatusReport) -> String {
    let rows = report.machines.iter().map(|machine| machine_row(machine, &report.conditions));
    format_table(["NODE", "STATE", "KUBELET", "BUILD", "CONDITIONS"], rows)
}

fn machine_row(machine: &MachineStatus, faults: &[NodeCondition]) -> [String; 5] {
    let state = if machine.ready { "Ready" } else { "NotReady" };
    let reasons: Vec<_> = faults
        .iter()
        .filter(|fault| fault.node == machine.name)
        .map(|fault| fault.condition.reason.as_str())
        .collect();

    [
        machine.name.clone(),
        state.to_owned(),
        or_dash(machine.kubelet_version.as_deref().unwrap_or_default()),
        or_dash(machine.build.as_deref().unwrap_or_default()),
        or_dash(&reasons.join(",")),
    ]
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}
