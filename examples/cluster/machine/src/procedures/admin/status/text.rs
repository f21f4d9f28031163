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

/// Shows the sections and the warnings, as `cluster status` does.
impl fmt::Display for StatusReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&render(self))
    }
}

impl StatusReport {
    /// Describes the conditions that are errors, each with its remedy. The text is for people.
    pub fn faults(&self) -> String {
        Vec::from_iter(conditions(self, Severity::Error)).join("\n")
    }
}

fn render(report: &StatusReport) -> String {
    let api = report.api_server_version.as_ref().map(|version| format!("{version}\n{}", machines(report)));
    let sections = [
        ("process", Some(process(&report.process))),
        ("cluster", report.cluster.clone()),
        ("containers", report.simulated.then(|| "simulated: no pod on this machine really runs".to_owned())),
        ("certificates", Some(certificates(&report.certificates))),
        ("last backup", report.backup.as_ref().map(backup)),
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

    let sections = sections.into_iter().filter_map(|(subject, text)| {
        Some(format!("{subject:<14}{}", text?.replace('\n', "\n              ")))
    });
    let warnings = conditions(report, Severity::Warning).map(|text| format!("warning: {text}"));
    Vec::from_iter(sections.chain(warnings)).join("\n")
}

fn conditions(report: &StatusReport, severity: Severity) -> impl Iterator<Item = String> {
    report.conditions.iter().filter(move |it| it.condition.severity == severity).map(
        |NodeCondition { node, condition }| {
            format!("node {node}: {} ({})\n  remedy: {}", condition.cause, condition.reason, condition.remedy)
        },
    )
}

fn process(ProcessStatus { state, build }: &ProcessStatus) -> String {
    match state {
        ProcessState::Running => format!("running, release {build}"),
        ProcessState::Starting => "starting".to_owned(),
        ProcessState::Stopped => "stopped".to_owned(),
    }
}

fn certificates(CertificateStatus { count, valid_until, rotation }: &CertificateStatus) -> String {
    let Some(until) = valid_until else { return "none".to_owned() };
    let rotation = rotation.as_ref().map(|step| format!("; key rotation in progress: {step}"));
    format!("{count}, valid until {} or later{}", until.strftime("%F"), rotation.unwrap_or_default())
}

fn backup(BackupStatus { directory, last, time, .. }: &BackupStatus) -> String {
    match last.as_ref().zip(*time) {
        Some((last, time)) => format!("{}, {}/{last}", time.strftime("%F %T UTC"), directory.display()),
        None => format!("none in {}", directory.display()),
    }
}

fn other_backups(BackupStatus { others, .. }: &BackupStatus) -> Option<String> {
    const SHOWN: usize = 10;
    let newest = String::from_iter(others.iter().rev().take(SHOWN).map(|name| format!("\n{name}")));
    let count = others.len();
    (count > 0)
        .then(|| format!("{count} that this machine has no record of writing, which never expire:{newest}"))
}

fn store(store: &StoreFacts) -> String {
    let rows = store.members.iter().map(|member| {
        let state = format!("{:?}", member.state).to_lowercase();
        [member.name.clone(), member.id.clone(), member.peer_url.clone(), state]
    });

    let quota = (store.size_bytes * 100)
        .checked_div(store.quota_bytes)
        .map(|percent| format!(" of {} ({percent} %)", format_bytes(store.quota_bytes)));
    let size = format_bytes(store.size_bytes);
    let table = format_table(["MEMBER", "ID", "PEER URL", "STATE"], rows);
    format!("revision {}, {size}{}\n{table}", store.revision, quota.unwrap_or_default())
}

fn store_files(files: &StoreFilesStatus) -> String {
    match files {
        StoreFilesStatus::Intact => "intact".to_owned(),
        StoreFilesStatus::Unreadable(_) => "unreadable".to_owned(),
        StoreFilesStatus::Unchecked(cause) => format!("not checked: {cause}"),
    }
}

fn simulated_nodes(machines: &[MachineStatus]) -> Option<String> {
    const SHOWN: usize = 10;
    let simulated = machines.iter().filter(|machine| machine.simulated);
    let names = Vec::from_iter(simulated.map(|machine| machine.name.as_str()));
    if names.is_empty() {
        return None;
    }

    let shown = names[..names.len().min(SHOWN)].join(", ");
    let rest = if names.len() > SHOWN { format!(" and {} more", names.len() - SHOWN) } else { String::new() };
    Some(format!("no pod really runs on {shown}{rest}"))
}

fn kubelets(machines: &[MachineStatus]) -> Option<String> {
    let count = |state| machines.iter().filter(|machine| machine.kubelet == state).count();
    let reachable = count(KubeletState::Reachable);
    let checked = reachable + count(KubeletState::Unreachable);
    (checked > 0).then(|| format!("{reachable} of {checked} answer{}", unchecked(machines.len() - checked)))
}

fn clocks(machines: &[MachineStatus]) -> Option<String> {
    let skews = machines.iter().filter_map(|machine| machine.clock_skew_seconds);
    let checked = skews.clone().count();
    let agreeing = skews.filter(|skew| skew.abs() <= MAX_SKEW_SECONDS).count();
    let rest = unchecked(machines.len() - checked);
    (checked > 1).then(|| format!("{agreeing} of {checked} agree within {MAX_SKEW_SECONDS} s{rest}"))
}

fn unchecked(count: usize) -> String {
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
    let or_dash =
        |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned());

    let row = |MachineStatus { name, ready, kubelet_version, build, .. }: &MachineStatus| {
        let own = report.conditions.iter().filter(|it| it.node == *name);
        [
            name.clone(),
            if *ready { "Ready" } else { "NotReady" }.to_owned(),
            or_dash(kubelet_version.clone()),
            or_dash(build.clone()),
            or_dash(Some(Vec::from_iter(own.map(|it| it.condition.reason.as_str())).join(","))),
        ]
    };

    format_table(["NODE", "STATE", "KUBELET", "BUILD", "CONDITIONS"], report.machines.iter().map(row))
}
