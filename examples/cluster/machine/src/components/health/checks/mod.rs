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
    ApiFacts, ApiFailure, BackupFacts, DiskFacts, MachineFacts, MemberState, NamespaceUsage, StoreFacts,
};
use super::{Condition, Reason};
use crate::components::store::quota;

/// A disk with less free space than this is full: the store's smallest segments no longer fit.
const MIN_FREE_BYTES: u64 = 4 << 20;
const MIN_FREE_INODES: u64 = 16;
/// The time that a due backup may take to begin and to finish.
const BACKUP_DELAY: SignedDuration = SignedDuration::from_mins(15);
/// A component that keeps crashing counts as recovered once it has run for this long.
const STABLE_RUN: SignedDuration = SignedDuration::from_secs(60);
/// An exit after a run of this length, as at a reboot, is no crash loop. The kubelet resets its back-off then too.
const LONG_RUN: SignedDuration = SignedDuration::from_mins(10);
/// The number of namespaces that a full store names at most.
const MAX_NAMED_NAMESPACES: usize = 3;

/// Returns all conditions that follow from `facts`, causes before their consequences.
pub(crate) fn machine(facts: &MachineFacts) -> Vec<Condition> {
    let files = &facts.files;
    let now = facts.files.now;

    let mut conditions = Vec::from_iter(files.disk.as_ref().and_then(disk));
    conditions.extend(volume_disks(&files.volume_disks));
    conditions.extend(Reason::VolumePathConflict.because_of_any(files.volume_conflicts.clone()));
    conditions.extend(Reason::VolumeDirectoryShared.because_of_any(files.shared_volume_dirs.clone()));
    conditions.extend(certificates(&files.certificates, now));
    match &facts.store {
        Some(Ok(facts)) => conditions.extend(store(facts)),
        Some(Err(error)) => {
            conditions.push(Reason::StoreUnavailable.because(format!("the store does not respond: {error}")));
        }
        None => {}
    }

    conditions.extend(files.backups.as_ref().and_then(|facts| backups(facts, now)));
    match &facts.api {
        Some(Ok(facts)) => conditions.extend(api(facts, now)),
        Some(Err(ApiFailure::Unreachable(error))) => conditions
            .push(Reason::ApiServerUnreachable.because(format!("the API server does not respond: {error}"))),
        Some(Err(ApiFailure::Rejected(error))) => conditions.push(
            Reason::CredentialsRejected.because(format!("this machine is locked out of the API: {error}")),
        ),
        Some(Err(ApiFailure::Foreign(cause))) => conditions.push(Reason::ForeignCluster.because(cause)),
        None => {}
    }

    conditions
}

pub(crate) fn disk(facts: &DiskFacts) -> Option<Condition> {
    let (reason, fault) = match facts {
        DiskFacts { is_read_only: true, .. } => (Reason::DiskReadOnly, "is read-only"),
        DiskFacts { free_bytes: ..MIN_FREE_BYTES, .. } => (Reason::DiskFull, "is full"),
        DiskFacts { free_inodes: Some(..MIN_FREE_INODES), .. } => (Reason::DiskFull, "has no free inodes"),
        _ => return None,
    };
    Some(reason.because(format!("the disk of {} {fault}", facts.path.display())))
}

/// Gives only a warning, since the machine and its other pods keep working.
fn volume_disks(facts: &[DiskFacts]) -> Option<Condition> {
    let faults = facts.iter().filter_map(disk);
    Reason::VolumeDiskUnwritable.because_of_any(faults.map(|fault| fault.cause))
}

pub(crate) fn certificates(files: &[CertificateFile], now: Timestamp) -> Vec<Condition> {
    let (valid, invalid): (Vec<_>, Vec<_>) = files.iter().partition(|file| {
        file.certificate.as_ref().is_some_and(|it| it.not_before <= now && !it.expires_within(0, now))
    });
    [(Reason::CertificateInvalid, invalid), (Reason::CertificateExpirationWarning, valid)]
        .into_iter()
        .filter_map(|(reason, files)| {
            reason.because_of_any(files.iter().filter_map(|file| file.warning(now)))
        })
        .collect()
}

fn store(facts: &StoreFacts) -> Vec<Condition> {
    let failures =
        facts.errors.iter().filter(|error| !error.contains("alarm:") && !error.contains("no leader"));
    let unreachable = facts.members.iter().filter(|member| member.state == MemberState::Unreachable);

    let conditions = [
        has_alarm(facts, "CORRUPT")
            .then(|| Reason::StoreCorrupt.because("the store has raised the alarm CORRUPT")),
        Reason::StoreWritesFailing.because_of_any(failures.map(|error| format!("the store fails: {error}"))),
        store_size(facts),
        (!facts.has_quorum).then(|| Reason::QuorumLost.because("etcd has no quorum")),
        Reason::MemberUnreachable
            .because_of_any(unreachable.map(|member| format!("etcd member {} is unreachable", member.name))),
    ];
    conditions.into_iter().flatten().collect()
}

fn has_alarm(facts: &StoreFacts, name: &str) -> bool {
    facts.errors.iter().any(|error| error.contains(&format!("alarm:{name}")))
}

pub(super) fn store_size(facts: &StoreFacts) -> Option<Condition> {
    let used = facts.size_bytes;
    let quota = facts.quota_bytes;
    let (reason, effect) = if has_alarm(facts, "NOSPACE") {
        (Reason::StoreQuotaExceeded, ", and has raised the alarm NOSPACE")
    } else if quota::is_near_quota(used, quota) {
        (Reason::StoreQuotaExceeded, ", and refuses objects that do not fit")
    } else if quota > 0 && used >= quota / 5 * 4 {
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
    let comparable = namespaces.iter().take(MAX_NAMED_NAMESPACES).filter(|it| it.bytes >= largest.bytes / 10);
    let names = Vec::from_iter(comparable.map(|it| {
        format!("namespace {} ({}, mostly {})", it.name, format_bytes(it.bytes), it.largest_resource)
    }));
    format!("; the most is in {}", names.join(", "))
}

fn backups(facts: &BackupFacts, now: Timestamp) -> Option<Condition> {
    // A machine that was off gets time to catch up.
    if facts.interval.is_zero() || now.duration_since(facts.running_since?) < BACKUP_DELAY {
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

fn api(facts: &ApiFacts, now: Timestamp) -> Vec<Condition> {
    let failed_checks = facts.failed_checks.join(", ");
    let not_crashing = facts.components.iter().filter(|it| crash(it, now).is_none());
    let without_node = facts
        .members_without_node
        .iter()
        .map(|it| format!("etcd member {} ({}) has no Node", it.name, it.id));
    let without_member =
        facts.nodes_without_member.iter().map(|node| format!("control plane node {node} has no etcd member"));
    let full_namespaces = facts
        .full_namespaces
        .iter()
        .map(|name| format!("namespace {name} has taken its share of the memory"));

    let control_plane = [
        (!failed_checks.is_empty()).then(|| {
            Reason::ApiServerNotReady.because(format!("the API server fails its checks {failed_checks}"))
        }),
        Reason::ComponentCrashing.because_of_any(facts.components.iter().filter_map(|it| crash(it, now))),
        Reason::ComponentNotReady.because_of_any(not_crashing.filter_map(not_ready)),
        Reason::LeaderMissing.because_of_any(facts.missing_leaders.clone()),
        Reason::NamespaceFull.because_of_any(full_namespaces),
        Reason::MemberWithoutNode.because_of_any(without_node),
        Reason::NodeWithoutMember.because_of_any(without_member),
        differences(&facts.versions).map(|list| {
            Reason::VersionSkew.because(format!("the API servers serve different versions: {list}"))
        }),
        differences(&facts.builds).map(|list| {
            Reason::BuildSkew.because(format!("the control plane runs different builds: {list}"))
        }),
    ];

    let unregistered = || vec![Reason::NodeNotRegistered.because("the cluster has no Node for this machine")];
    control_plane.into_iter().flatten().chain(facts.node.as_ref().map_or_else(unregistered, node)).collect()
}

fn not_ready(container: &Value) -> Option<String> {
    let name = container["name"].as_str()?;
    let reason = container["state"]["waiting"]["reason"].as_str().map(|reason| format!(": {reason}"));
    (container["ready"] != true).then(|| format!("{name} is not ready{}", reason.unwrap_or_default()))
}

/// Describes a container that keeps exiting with an error.
fn crash(container: &Value, now: Timestamp) -> Option<String> {
    let exit = [&container["state"]["terminated"], &container["lastState"]["terminated"]];
    let exit = exit.into_iter().find(|exit| exit.is_object())?;
    let code = exit["exitCode"].as_i64()?;
    let restarts = container["restartCount"].as_u64()?;

    // A container that could not be started has the epoch as its start time.
    let time =
        |field: &str| exit[field].as_str()?.parse::<Timestamp>().ok().filter(|time| time.as_second() > 0);
    let finished = time("finishedAt");
    if time("startedAt").is_some_and(|started| finished.unwrap_or(now).duration_since(started) >= LONG_RUN) {
        return None;
    }

    let is_recent = finished.is_some_and(|time| now.duration_since(time) < STABLE_RUN);
    // After a reboot, a component may exit a few times until the API server is up.
    let is_crashing = if container["ready"] == true { is_recent && restarts >= 5 } else { restarts >= 2 };
    let name = container["name"].as_str()?;
    (is_crashing && code != 0)
        .then(|| format!("{name} keeps crashing: {restarts} restarts, last exit code {code}"))
}

/// Lists each node's value, if they are not all equal.
fn differences(by_node: &BTreeMap<String, String>) -> Option<String> {
    let entries = by_node.iter().map(|(node, value)| format!("{value} on {node}"));
    (BTreeSet::from_iter(by_node.values()).len() > 1).then(|| Vec::from_iter(entries).join(", "))
}

/// Returns the conditions that follow from a Node's `status`.
pub(crate) fn node(status: &Value) -> Vec<Condition> {
    let find =
        |kind: &str| status["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind);
    let message = |condition: &Value| condition["message"].as_str().unwrap_or("no details").to_owned();

    let ready = find("Ready");
    let not_ready = ready.is_none_or(|ready| ready["status"] != "True").then(|| {
        Reason::NodeNotReady
            .because(format!("the node is NotReady: {}", message(ready.unwrap_or(&Value::Null))))
    });

    let faults = [
        ("DiskPressure", Reason::DiskPressure, "the node has DiskPressure and evicts pods: "),
        ("MemoryPressure", Reason::MemoryPressure, "the node has MemoryPressure and evicts pods: "),
        ("PIDPressure", Reason::PIDPressure, "the node has PIDPressure and evicts pods: "),
        (DEGRADED_CONDITION, Reason::PodNetworkDegraded, ""),
    ];
    let faults = faults.into_iter().filter_map(|(kind, reason, prefix)| {
        let condition = find(kind).filter(|condition| condition["status"] == "True")?;
        let is_reported = condition["reason"] == VOLUMES_FILL_DISK;
        (!is_reported).then(|| reason.because(format!("{prefix}{}", message(condition))))
    });

    let volumes = find("DiskPressure").filter(|disk| disk["reason"] == VOLUMES_FILL_DISK).map(|disk| {
        let effect = if disk["status"] == "True" { "; the node takes no new pods" } else { "" };
        Reason::VolumesFillDisk.because(format!("{}{effect}", message(disk)))
    });

    not_ready.into_iter().chain(volumes).chain(faults).collect()
}

pub(crate) fn format_bytes(bytes: u64) -> String {
    let (unit, name) = if bytes >= 1 << 30 { (1_u64 << 30, "GiB") } else { (1 << 20, "MiB") };
    format!("{:.1} {name}", bytes as f64 / unit as f64)
}
