//! The revision and replica annotations on a Deployment and its ReplicaSets.

use super::strategy::RolloutBounds;
use crate::objects::metadata::annotation;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use std::collections::BTreeMap;

/// The annotation that holds the revision of a Deployment or ReplicaSet.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
/// The annotation that requests a rollback to a revision.
pub(super) const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The maximum length of a ReplicaSet's `revision-history` annotation, in bytes.
const MAX_HISTORY_BYTES: usize = 2000;

/// Whether an annotation is copied from a Deployment to its new ReplicaSet, and back by a rollback.
pub(super) fn is_copied_annotation(name: &str) -> bool {
    !matches!(
        name,
        LAST_APPLIED | REVISION | REVISION_HISTORY | DESIRED_REPLICAS | MAX_REPLICAS | ROLLBACK_TO
    )
}

/// Returns a ReplicaSet's revision, or 0 if it has none.
pub(super) fn revision(set: &ReplicaSet) -> i64 {
    int_annotation(set, REVISION).unwrap_or(0)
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

/// Sets the `desired-replicas` and `max-replicas` annotations of a ReplicaSet.
pub(super) fn set_replicas_annotations(set: &mut ReplicaSet, bounds: RolloutBounds) {
    let annotations = set.metadata.annotations.get_or_insert_default();
    annotations.insert(DESIRED_REPLICAS.into(), bounds.replicas.to_string());
    annotations.insert(MAX_REPLICAS.into(), bounds.max_total().to_string());
}

/// Copies the Deployment's annotations to its new ReplicaSet, and raises the ReplicaSet's revision to
/// `new_revision`.
pub(super) fn set_new_replica_set_annotations(
    set: &mut ReplicaSet,
    deployment: &Deployment,
    new_revision: i64,
) {
    let annotations = set.metadata.annotations.get_or_insert_default();
    for (name, value) in deployment.metadata.annotations.iter().flatten() {
        if is_copied_annotation(name) {
            annotations.insert(name.clone(), value.clone());
        }
    }

    let old_revision: i64 = match annotations.get(REVISION).map(String::as_str) {
        None | Some("") => 0,
        Some(text) if let Ok(revision) = text.parse() => revision,
        // The revision annotation is not a number, so leave it unchanged.
        Some(_) => return,
    };
    if old_revision >= new_revision {
        return;
    }

    // A ReplicaSet that had a revision before has been rolled back to.
    let replaced = annotations.insert(REVISION.into(), new_revision.to_string());
    if let Some(replaced) = replaced {
        append_revision_history(annotations, &replaced);
    }
}

/// Appends a ReplicaSet's previous revision to its `revision-history` annotation, dropping the oldest entries that do
/// not fit.
fn append_revision_history(annotations: &mut BTreeMap<String, String>, revision: &str) {
    let history = match annotations.get(REVISION_HISTORY) {
        Some(history) if !history.is_empty() => format!("{history},{revision}"),
        _ => revision.to_owned(),
    };

    let mut kept = history.as_str();
    while kept.len() > MAX_HISTORY_BYTES {
        kept = kept.split_once(',').map_or("", |(_oldest, rest)| rest);
    }
    annotations.insert(REVISION_HISTORY.into(), kept.to_owned());
}

/// Parses an annotation. Users can edit it, so an invalid value counts as absent.
fn int_annotation(set: &ReplicaSet, name: &str) -> Option<i64> {
    annotation(&set.metadata, name)?.parse().ok()
}
