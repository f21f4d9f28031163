//! Derives conditions from facts. Does no I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use kube_cluster_compose::certificates::CertificateFile;
use kube_node::internal::VOLUMES_FILL_DISK;
use kube_node::internal::network::mesh::DEGRADED_CONDITION;
use serde_json::Value;

use super::facts::{
    ApiFacts, ApiFailure, BackupFacts, ComponentStatus, DiskFacts, MachineFacts, MemberState, NamespaceUsage,
    NodeCondition, NodeStatus, StoreFacts,
};
use super::{Condition, Reason};
use crate::components::store::quota;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// A disk with less free space than this is full: the store's smallest segments no longer fit.
const MIN_FREE_BYTES: u64 = 4 * MIB;
const MIN_FREE_INODES: u64 = 16;
/// The time that a due backup may take to begin and to finish.
const BACKUP_DELAY: SignedDuration = SignedDuration::from_mins(15);
/// A component that keeps crashing counts as recovered once it has run for this long.
const STABLE_RUN: SignedDuration = SignedDuration::from_secs(60);
/// An exit after a run of this length, as at a reboot, is no crash loop. The kubelet resets its back-off then too.
const LONG_RUN: SignedDuration = SignedDuration::from_mins(10);
/// The number of restarts from which a component that is not ready counts as crashing.
const CRASH_RESTARTS: u64 = 2;
/// The number of restarts from which a ready component counts as crashing. It is higher, because after a reboot a
/// component may exit a few times until the API server is up.
const CRASH_RESTARTS_IF_READY: u64 = 5;
/// The number of namespaces that a full store names at most.
const MAX_NAMED_NAMESPACES: usize = 3;
const NO_DETAILS: &str = "no details";

/// The Node conditions with which the kubelet evicts pods, and the reason for each.
const PRESSURE_CONDITIONS: [(&str, Reason); 3] = [
    ("DiskPressure", Reason::DiskPressure),
    ("MemoryPressure", Reason::MemoryPressure),
    ("PIDPressure", Reason::PIDPressure),
];

/// Returns all conditions that follow from `facts`, causes before their consequences.
pub(crate) fn machine(facts: &MachineFacts) -> Vec<Condition> {
    let files = &facts.files;
    let now = files.now;
    let mut conditions = Vec::new();

    if let Some(condition) = files.disk.as_ref().and_then(disk) {
        conditions.push(condition);
    }
    if let Some(condition) = volume_disks(&files.volume_disks) {
        conditions.push(condition);
    }
    push_if_any(&mut conditions, Reason::VolumePathConflict, files.volume_conflicts.clone());
    push_if_any(&mut conditions, Reason::VolumeDirectoryShared, files.shared_volume_dirs.clone());
    conditions.extend(certificates(&files.certificates, now));

    match &facts.store {
        Some(Ok(facts)) => conditions.extend(store(facts)),
        Some(Err(error)) => {
            conditions.push(Reason::StoreUnavailable.because(format!("the store does not respond: {error}")));
        }
        None => {}
    }

    if let Some(condition) = files.backups.as_ref().and_then(|facts| backups(facts, now)) {
        conditions.push(condition);
    }

    match &facts.api {
        Some(Ok(facts)) => conditions.extend(api(facts, now)),
        Some(Err(failure)) => conditions.push(api_failure(failure)),
        None => {}
    }

    conditions
}

/// Adds one condition for all `causes`, unless there are none.
fn push_if_any(conditions: &mut Vec<Condition>, reason: Reason, causes: impl IntoIterator<Item = String>) {
    if let Some(condition) = reason.because_of_any(causes) {
        conditions.push(condition);
    }
}

/// Returns the condition of a disk that cannot be written to.
pub(crate) fn disk(facts: &DiskFacts) -> Option<Condition> {
    let path = facts.path.display();
    if facts.is_read_only {
        Some(Reason::DiskReadOnly.because(format!("the disk of {path} is read-only")))
    } else if facts.free_bytes < MIN_FREE_BYTES {
        Some(Reason::DiskFull.because(format!("the disk of {path} is full")))
    } else if facts.free_inodes.is_some_and(|free| free < MIN_FREE_INODES) {
        Some(Reason::DiskFull.because(format!("the disk of {path} has no free inodes")))
    } else {
        None
    }
}

/// Checks the disks of local volumes. A fault is only a warning, since the machine and its other pods keep working.
fn volume_disks(facts: &[DiskFacts]) -> Option<Condition> {
    let causes = facts.iter().filter_map(disk).map(|fault| fault.cause);
    Reason::VolumeDiskUnwritable.because_of_any(causes)
}

/// Returns one condition for the certificates that are invalid, and one for those that expire soon.
pub(crate) fn certificates(files: &[CertificateFile], now: Timestamp) -> Vec<Condition> {
    let mut invalid = Vec::new();
    let mut expiring = Vec::new();
    for file in files {
        let Some(warning) = file.warning(now) else { continue };
        let is_valid = file
            .certificate
            .as_ref()
            .is_some_and(|certificate| certificate.not_before <= now && !certificate.expires_within(0, now));

        if is_valid {
            expiring.push(warning);
        } else {
            invalid.push(warning);
        }
    }

    let mut conditions = Vec::new();
    push_if_any(&mut conditions, Reason::CertificateInvalid, invalid);
    push_if_any(&mut conditions, Reason::CertificateExpirationWarning, expiring);
    conditions
}

fn store(facts: &StoreFacts) -> Vec<Condition> {
    let mut conditions = Vec::new();

    if has_alarm(facts, "CORRUPT") {
        conditions.push(Reason::StoreCorrupt.because("the store has raised the alarm CORRUPT"));
    }

    // etcd's status lists its alarms and a missing leader among the errors. Those have conditions of their own.
    let failures = facts
        .errors
        .iter()
        .filter(|error| !error.contains("alarm:") && !error.contains("no leader"))
        .map(|error| format!("the store fails: {error}"));
    push_if_any(&mut conditions, Reason::StoreWritesFailing, failures);

    if let Some(condition) = store_size(facts) {
        conditions.push(condition);
    }
    if !facts.has_quorum {
        conditions.push(Reason::QuorumLost.because("etcd has no quorum"));
    }

    let unreachable = facts
        .members
        .iter()
        .filter(|member| member.state == MemberState::Unreachable)
        .map(|member| format!("etcd member {} is unreachable", member.name));
    push_if_any(&mut conditions, Reason::MemberUnreachable, unreachable);

    conditions
}

fn has_alarm(facts: &StoreFacts, name: &str) -> bool {
    let alarm = format!("alarm:{name}");
    facts.errors.iter().any(|error| error.contains(&alarm))
}

/// Returns the condition of a store that has used four fifths of its quota, or more.
pub(super) fn store_size(facts: &StoreFacts) -> Option<Condition> {
    let used = facts.size_bytes;
    let quota = facts.quota_bytes;
    let warning_threshold = quota / 5 * 4;

    let (reason, effect) = if has_alarm(facts, "NOSPACE") {
        (Reason::StoreQuotaExceeded, ", and has raised the alarm NOSPACE")
    } else if quota::is_near_quota(used, quota) {
        (Reason::StoreQuotaExceeded, ", and refuses objects that do not fit")
    } else if quota > 0 && used >= warning_threshold {
        (Reason::StoreNearQuota, "")
    } else {
        return None;
    };

    let usage = format!("the store uses {} of its {}", format_bytes(used), format_bytes(quota));
    Some(reason.because(format!("{usage}{effect}{}", largest_namespaces(&facts.largest_namespaces))))
}

/// Names the largest namespace, and others that have at least a tenth of its size.
fn largest_namespaces(namespaces: &[NamespaceUsage]) -> String {
    let Some(largest) = namespaces.first() else { return String::new() };

    let mut names = Vec::new();
    for NamespaceUsage { name, bytes, largest_resource } in namespaces.iter().take(MAX_NAMED_NAMESPACES) {
        if *bytes >= largest.bytes / 10 {
            names.push(format!("namespace {name} ({}, mostly {largest_resource})", format_bytes(*bytes)));
        }
    }
    format!("; the most is in {}", names.join(", "))
}

/// Returns the condition of a running machine that has no backup, or has missed two scheduled ones.
fn backups(facts: &BackupFacts, now: Timestamp) -> Option<Condition> {
    // A machine that was off gets time to catch up.
    let has_had_time = facts.running_since.is_some_and(|since| now.duration_since(since) >= BACKUP_DELAY);
    if facts.interval.is_zero() || !has_had_time {
        return None;
    }

    let max_age = facts.interval.saturating_mul(2).saturating_add(BACKUP_DELAY);
    let cause = match &facts.last {
        None => format!("{} has no backup of this machine", facts.dir.display()),
        Some(last) if now.duration_since(last.created) > max_age => {
            format!("the last backup is from {}", last.created.strftime("%F %T UTC"))
        }
        Some(_) => return None,
    };
    Some(Reason::BackupStale.because(cause))
}

fn api_failure(failure: &ApiFailure) -> Condition {
    match failure {
        ApiFailure::Unreachable(error) => {
            Reason::ApiServerUnreachable.because(format!("the API server does not respond: {error}"))
        }
        ApiFailure::Rejected(error) => {
            Reason::CredentialsRejected.because(format!("this machine is locked out of the API: {error}"))
        }
        ApiFailure::Foreign(cause) => Reason::ForeignCluster.because(cause),
    }
}

fn api(facts: &ApiFacts, now: Timestamp) -> Vec<Condition> {
    let mut conditions = Vec::new();

    let failed_checks = facts.failed_checks.join(", ");
    if !failed_checks.is_empty() {
        let cause = format!("the API server fails its checks {failed_checks}");
        conditions.push(Reason::ApiServerNotReady.because(cause));
    }

    conditions.extend(components(&facts.components, now));
    push_if_any(&mut conditions, Reason::LeaderMissing, facts.missing_leaders.clone());

    let full_namespaces = facts
        .full_namespaces
        .iter()
        .map(|name| format!("namespace {name} has taken its share of the memory"));
    push_if_any(&mut conditions, Reason::NamespaceFull, full_namespaces);

    let without_node = facts
        .members_without_node
        .iter()
        .map(|member| format!("etcd member {} ({}) has no Node", member.name, member.id));
    push_if_any(&mut conditions, Reason::MemberWithoutNode, without_node);

    let without_member =
        facts.nodes_without_member.iter().map(|node| format!("control plane node {node} has no etcd member"));
    push_if_any(&mut conditions, Reason::NodeWithoutMember, without_member);

    if let Some(list) = differences(&facts.versions) {
        let cause = format!("the API servers serve different versions: {list}");
        conditions.push(Reason::VersionSkew.because(cause));
    }
    if let Some(list) = differences(&facts.builds) {
        let cause = format!("the control plane runs different builds: {list}");
        conditions.push(Reason::BuildSkew.because(cause));
    }

    match &facts.node {
        Some(status) => conditions.extend(node(status)),
        None => {
            conditions.push(Reason::NodeNotRegistered.because("the cluster has no Node for this machine"))
        }
    }
    conditions
}

/// Checks the container statuses of the static pods. A container that crashes is not also reported as not ready.
fn components(containers: &[ComponentStatus], now: Timestamp) -> Vec<Condition> {
    let mut crashing = Vec::new();
    let mut unready = Vec::new();
    for container in containers {
        if let Some(cause) = crash(container, now) {
            crashing.push(cause);
        } else if let Some(cause) = not_ready(container) {
            unready.push(cause);
        }
    }

    let mut conditions = Vec::new();
    push_if_any(&mut conditions, Reason::ComponentCrashing, crashing);
    push_if_any(&mut conditions, Reason::ComponentNotReady, unready);
    conditions
}

/// Describes a container that is not ready.
fn not_ready(container: &ComponentStatus) -> Option<String> {
    if container.ready {
        return None;
    }

    let name = &container.name;
    match container.state.waiting.as_ref().and_then(|waiting| waiting.reason.as_ref()) {
        Some(reason) => Some(format!("{name} is not ready: {reason}")),
        None => Some(format!("{name} is not ready")),
    }
}

/// Describes a container that keeps exiting with an error.
fn crash(container: &ComponentStatus, now: Timestamp) -> Option<String> {
    let exit = container.state.terminated.as_ref().or(container.last_state.terminated.as_ref())?;

    let name = &container.name;
    let restarts = container.restart_count;
    let code = exit.exit_code;
    if code == 0 {
        return None;
    }

    let finished = known_time(exit.finished_at);
    if let Some(started) = known_time(exit.started_at)
        && finished.unwrap_or(now).duration_since(started) >= LONG_RUN
    {
        return None;
    }

    let is_crashing = if container.ready {
        let has_exited_recently = finished.is_some_and(|time| now.duration_since(time) < STABLE_RUN);
        has_exited_recently && restarts >= CRASH_RESTARTS_IF_READY
    } else {
        restarts >= CRASH_RESTARTS
    };
    if !is_crashing {
        return None;
    }

    Some(format!("{name} keeps crashing: {restarts} restarts, last exit code {code}"))
}

/// Ignores the Unix epoch, which is the start time of a container that could not be started.
fn known_time(time: Option<Timestamp>) -> Option<Timestamp> {
    time.filter(|time| time.as_second() > 0)
}

/// Lists each node's value, if they are not all equal.
fn differences(by_node: &BTreeMap<String, String>) -> Option<String> {
    let distinct: BTreeSet<_> = by_node.values().collect();
    if distinct.len() <= 1 {
        return None;
    }

    let entries: Vec<_> = by_node.iter().map(|(node, value)| format!("{value} on {node}")).collect();
    Some(entries.join(", "))
}

/// Returns the conditions that follow from a Node's `status`.
pub(crate) fn node(status: &Value) -> Vec<Condition> {
    let status = NodeStatus::read(status);
    let mut conditions = Vec::new();

    let ready = status.condition("Ready");
    if !ready.is_some_and(NodeCondition::is_true) {
        let details = ready.map_or(NO_DETAILS, message);
        conditions.push(Reason::NodeNotReady.because(format!("the node is NotReady: {details}")));
    }

    // The kubelet names the volumes that fill the disk in this condition, even while its status is `False`.
    if let Some(disk) = status.condition("DiskPressure")
        && blames_volumes(disk)
    {
        let effect = if disk.is_true() { "; the node takes no new pods" } else { "" };
        conditions.push(Reason::VolumesFillDisk.because(format!("{}{effect}", message(disk))));
    }

    for (condition_type, reason) in PRESSURE_CONDITIONS {
        if let Some(pressure) = other_fault(&status, condition_type) {
            let cause = format!("the node has {condition_type} and evicts pods: {}", message(pressure));
            conditions.push(reason.because(cause));
        }
    }

    if let Some(network) = other_fault(&status, DEGRADED_CONDITION) {
        conditions.push(Reason::PodNetworkDegraded.because(message(network)));
    }

    conditions
}

/// Returns the Node condition of this type if it holds, and is not already reported as `VolumesFillDisk`.
fn other_fault<'s>(status: &'s NodeStatus, condition_type: &str) -> Option<&'s NodeCondition> {
    status.condition(condition_type).filter(|condition| condition.is_true() && !blames_volumes(condition))
}

fn blames_volumes(condition: &NodeCondition) -> bool {
    condition.reason.as_deref() == Some(VOLUMES_FILL_DISK)
}

fn message(condition: &NodeCondition) -> &str {
    condition.message.as_deref().unwrap_or(NO_DETAILS)
}

/// Formats a size in MiB or GiB, with one decimal.
pub(crate) fn format_bytes(bytes: u64) -> String {
    if bytes >= GIB {
        format!("{:.1} GiB", bytes as f64 / GIB as f64)
    } else {
        format!("{:.1} MiB", bytes as f64 / MIB as f64)
    }
}
