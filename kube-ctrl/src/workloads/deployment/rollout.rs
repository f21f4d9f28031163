//! Scales the new and old ReplicaSets for one step of a Deployment rollout.

use super::replica_sets::{
    PlannedReplicaSets, available_replicas, is_observed, observed_generation, remaining_available_replicas,
    spec_replicas,
};
use k8s_openapi::api::apps::v1::ReplicaSet;

fn name_and_replicas(set: &ReplicaSet) -> (String, i32) {
    (set.metadata.name.clone().unwrap_or_default(), spec_replicas(set))
}

/// Returns the replica count that the new ReplicaSet may have within `maxSurge`, given its `current` replicas.
pub(super) fn new_replica_set_replicas(sets: &PlannedReplicaSets<'_>, current: i32) -> i32 {
    if !super::strategy::is_rolling(sets.spec) {
        return sets.bounds.replicas;
    }
    let surge_budget = sets.bounds.max_total() - sets.total_replicas();
    current + surge_budget.min(sets.bounds.replicas - current).max(0)
}

/// Scales the new ReplicaSet up within `maxSurge`, or down to the Deployment's replicas. Returns whether it
/// was scaled.
pub(super) fn reconcile_new_replica_set(sets: &mut PlannedReplicaSets<'_>) -> bool {
    let Some((name, current)) = sets.newest().map(name_and_replicas) else { return false };
    let desired = sets.bounds.replicas;
    let next = if current > desired { desired } else { new_replica_set_replicas(sets, current) };
    if next == current {
        return false;
    }
    sets.scale(&name, next);
    true
}

/// Scales old ReplicaSets down within `maxUnavailable`. Returns whether any was scaled.
pub(super) fn reconcile_old_replica_sets(sets: &mut PlannedReplicaSets<'_>) -> bool {
    if sets.old().map(spec_replicas).sum::<i32>() == 0 {
        return false;
    }

    // A ReplicaSet that was scaled down and up again may still report the pods that it has deleted.
    if sets.active().any(|set| observed_generation(set).is_some() && !is_observed(set)) {
        return false;
    }

    let newest_unavailable =
        sets.newest().map_or(0, |set| spec_replicas(set) - remaining_available_replicas(set));
    let max_count = sets.total_replicas() - sets.bounds.min_available() - newest_unavailable;
    if max_count <= 0 {
        return false;
    }
    let unhealthy = cleanup_unhealthy_replicas(sets, max_count);
    let healthy = scale_down_healthy_replicas(sets);
    unhealthy + healthy > 0
}

/// Removes up to `max_count` unavailable replicas from old ReplicaSets, which does not reduce availability.
/// Returns the number removed.
fn cleanup_unhealthy_replicas(sets: &mut PlannedReplicaSets<'_>, max_count: i32) -> i32 {
    let old: Vec<(String, i32, i32)> = sets
        .old()
        .map(|set| (name_and_replicas(set), available_replicas(set)))
        .map(|((name, size), up)| (name, size, up))
        .collect();

    let mut removed = 0;
    for (name, size, available) in old {
        let count = (size - available).min(max_count - removed);
        if count > 0 {
            sets.scale(&name, size - count);
            removed += count;
        }
    }
    removed
}

fn scale_down_healthy_replicas(sets: &mut PlannedReplicaSets<'_>) -> i32 {
    let spare = sets.total_available() - sets.bounds.min_available();
    let old: Vec<(String, i32)> = sets.old().map(name_and_replicas).collect();
    let mut removed = 0;
    for (name, size) in old {
        let count = size.min(spare - removed);
        if count > 0 {
            sets.scale(&name, size - count);
            removed += count;
        }
    }
    removed
}

/// Scales all old ReplicaSets to zero. Returns whether any was scaled.
pub(super) fn scale_old_to_zero(sets: &mut PlannedReplicaSets<'_>) -> bool {
    let old: Vec<String> =
        sets.old().map(name_and_replicas).filter(|(_, size)| *size > 0).map(|(name, _)| name).collect();
    old.iter().for_each(|name| sets.scale(name, 0));
    !old.is_empty()
}
