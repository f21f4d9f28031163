//! The revision and replica annotations on a Deployment and its ReplicaSets.

use super::strategy::RolloutBounds;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use std::collections::BTreeMap;

/// The annotation that holds the revision of a Deployment or ReplicaSet.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
pub(super) const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";
pub(super) const ANNOTATIONS_TO_SKIP: [&str; 6] =
    [LAST_APPLIED, REVISION, REVISION_HISTORY, DESIRED_REPLICAS, MAX_REPLICAS, ROLLBACK_TO];
/// The maximum length of a ReplicaSet's `revision-history` annotation, in bytes.
const MAX_HISTORY_BYTES: usize = 2000;

/// Returns a ReplicaSet's revision, or 0 if it has none.
pub(super) fn revision(set: &ReplicaSet) -> i64 {
    int_annotation(set, REVISION).unwrap_or(0)
}

fn int_annotation(set: &ReplicaSet, name: &str) -> Option<i64> {
    set.metadata.annotations.as_ref()?.get(name)?.parse().ok()
}

/// Returns the `desired-replicas` annotation: the Deployment's replicas when it last scaled this ReplicaSet.
pub(super) fn desired_replicas(set: &ReplicaSet) -> Option<i64> {
    int_annotation(set, DESIRED_REPLICAS).filter(|desired| *desired >= 0)
}

/// Returns the `max-replicas` annotation: the Deployment's replicas plus `maxSurge` when it last scaled this
/// ReplicaSet.
pub(super) fn max_replicas(set: &ReplicaSet) -> Option<i64> {
    int_annotation(set, MAX_REPLICAS).filter(|maximum| *maximum >= 0)
}

/// Sets the `desired-replicas` and `max-replicas` annotations of a ReplicaSet. Returns whether either changed.
pub(super) fn set_replicas_annotations(set: &mut ReplicaSet, bounds: RolloutBounds) -> bool {
    let annotations = set.metadata.annotations.get_or_insert_default();
    let sizes =
        [(DESIRED_REPLICAS, bounds.replicas.to_string()), (MAX_REPLICAS, bounds.max_total().to_string())];
    sizes.into_iter().fold(false, |changed, (name, size)| changed | set_annotation(annotations, name, &size))
}

fn set_annotation(annotations: &mut BTreeMap<String, String>, name: &str, value: &str) -> bool {
    annotations.insert(name.to_owned(), value.to_owned()).as_deref() != Some(value)
}

/// Copies the Deployment's annotations to its new ReplicaSet, and raises the ReplicaSet's revision to
/// `new_revision`. Returns whether anything changed.
pub(super) fn set_new_replica_set_annotations(
    set: &mut ReplicaSet,
    deployment: &Deployment,
    new_revision: i64,
) -> bool {
    let annotations = set.metadata.annotations.get_or_insert_default();
    let mut changed = false;
    for (name, value) in deployment.metadata.annotations.iter().flatten() {
        if !ANNOTATIONS_TO_SKIP.contains(&name.as_str()) {
            changed |= set_annotation(annotations, name, value);
        }
    }
    let old = annotations.get(REVISION).cloned();
    let before = match old.as_deref().filter(|old| !old.is_empty()).map(str::parse::<i64>) {
        None => 0,
        Some(Ok(revision)) => revision,
        // The revision annotation is not a number, so leave it unchanged.
        Some(Err(_)) => return false,
    };
    if before >= new_revision {
        return changed;
    }
    annotations.insert(REVISION.into(), new_revision.to_string());
    if let Some(old) = old {
        append_revision_history(annotations, &old);
    }
    true
}

/// Appends a ReplicaSet's previous revision to its `revision-history` annotation after a rollback.
fn append_revision_history(annotations: &mut BTreeMap<String, String>, old: &str) {
    let history = annotations.get(REVISION_HISTORY).filter(|history| !history.is_empty());
    let mut revisions: Vec<&str> = history.map(|history| history.split(',').collect()).unwrap_or_default();
    revisions.push(old);
    let mut joined = revisions.join(",");
    while joined.len() > MAX_HISTORY_BYTES {
        joined = joined.split_once(',').map(|(_, rest)| rest.to_owned()).unwrap_or_default();
    }
    annotations.insert(REVISION_HISTORY.into(), joined);
}
