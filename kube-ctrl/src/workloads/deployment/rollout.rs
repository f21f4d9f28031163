//! Scales the new and old ReplicaSets for one step of a Deployment rollout.

use super::replica_sets::{
    self, PlannedReplicaSets, available_replicas, is_observed, observed_generation,
    remaining_available_replicas, spec_replicas,
};
use super::strategy::is_rolling;

/// Takes one step of a rolling update. Returns whether any ReplicaSet was scaled.
pub(super) fn rolling_update(sets: &mut PlannedReplicaSets<'_>) -> bool {
    if reconcile_new_replica_set(sets) {
        return true;
    }
    reconcile_old_replica_sets(sets)
}

/// Returns the replica count that the new ReplicaSet may have within `maxSurge`, given its `current` replicas.
pub(super) fn new_replica_set_replicas(sets: &PlannedReplicaSets<'_>, current: i32) -> i32 {
    if !is_rolling(sets.spec) {
        return sets.bounds.replicas;
    }

    let surge_budget = sets.bounds.max_total() - sets.total_replicas();
    let missing = sets.bounds.replicas - current;
    current + surge_budget.min(missing).max(0)
}

/// Scales the new ReplicaSet up within `maxSurge`, or down to the Deployment's replicas. Returns whether it
/// was scaled.
pub(super) fn reconcile_new_replica_set(sets: &mut PlannedReplicaSets<'_>) -> bool {
    let Some(newest) = sets.newest() else { return false };
    let current = spec_replicas(newest);
    let desired = sets.bounds.replicas;

    let next = if current > desired { desired } else { new_replica_set_replicas(sets, current) };
    if next == current {
        return false;
    }

    let name = replica_sets::name(newest);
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

    // New pods that are not available cannot stand in for old ones, so a broken template stalls the rollout.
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

/// Scales all old ReplicaSets to zero. Returns whether any was scaled.
pub(super) fn scale_old_to_zero(sets: &mut PlannedReplicaSets<'_>) -> bool {
    let names: Vec<String> =
        sets.old().filter(|set| spec_replicas(set) > 0).map(replica_sets::name).collect();
    for name in &names {
        sets.scale(name, 0);
    }
    !names.is_empty()
}

/// Removes up to `max_count` unavailable replicas from old ReplicaSets, which does not reduce availability.
/// Returns the number removed.
fn cleanup_unhealthy_replicas(sets: &mut PlannedReplicaSets<'_>, max_count: i32) -> i32 {
    let mut removed = 0;
    for old in old_sizes(sets) {
        let count = (old.replicas - old.available).min(max_count - removed);
        if count > 0 {
            sets.scale(&old.name, old.replicas - count);
            removed += count;
        }
    }
    removed
}

/// Removes replicas from old ReplicaSets while more than the minimum are available. Returns the number removed.
fn scale_down_healthy_replicas(sets: &mut PlannedReplicaSets<'_>) -> i32 {
    let spare = sets.total_available() - sets.bounds.min_available();

    let mut removed = 0;
    for old in old_sizes(sets) {
        let count = old.replicas.min(spare - removed);
        if count > 0 {
            sets.scale(&old.name, old.replicas - count);
            removed += count;
        }
    }
    removed
}

/// The replica counts of a ReplicaSet, copied so that it can be scaled while they are read.
struct ReplicaSetSize {
    name: String,
    replicas: i32,
    available: i32,
}

fn old_sizes(sets: &PlannedReplicaSets<'_>) -> Vec<ReplicaSetSize> {
    sets.old()
        .map(|set| ReplicaSetSize {
            name: replica_sets::name(set),
            replicas: spec_replicas(set),
            available: available_replicas(set),
        })
        .collect()
}
