//! Proportional scaling of ReplicaSets, for a Deployment that is scaled during a rollout or while paused.

use super::replica_sets::{self, PlannedReplicaSets, available_replicas, spec_replicas};
use super::strategy::is_rolling;
use super::{history, rollout};
use k8s_openapi::api::apps::v1::ReplicaSet;
use std::cmp::Reverse;

/// Whether the Deployment's replica count has changed since its ReplicaSets were last scaled.
pub(super) fn is_scaling_event(sets: &PlannedReplicaSets<'_>) -> bool {
    let replicas = i64::from(sets.bounds.replicas);
    sets.active().any(|set| history::desired_replicas(set).is_some_and(|desired| desired != replicas))
}

/// Distributes the Deployment's replicas over its ReplicaSets, without advancing the rollout.
pub(super) fn scale(sets: &mut PlannedReplicaSets<'_>) {
    let desired = sets.bounds.replicas;

    if let Some(set) = find_active_or_latest(sets) {
        // A ReplicaSet of the right size may still need its `desired-replicas` annotation updated.
        if spec_replicas(set) != desired || is_scaling_event(sets) {
            let name = replica_sets::name(set);
            sets.scale(&name, desired);
        }
    } else if is_saturated(sets) {
        rollout::scale_old_to_zero(sets);
    } else if is_rolling(sets.spec) {
        for (name, replicas) in proportional_replicas(sets) {
            sets.scale(&name, replicas);
        }
    }
}

/// Returns the only ReplicaSet with replicas, or the latest if none has any. Returns `None` if several
/// have replicas.
fn find_active_or_latest<'a>(sets: &'a PlannedReplicaSets<'_>) -> Option<&'a ReplicaSet> {
    match sets.active().count() {
        0 => sets.newest().or_else(|| sets.old().next_back()),
        1 => sets.active().next(),
        _ => None,
    }
}

/// Whether the new ReplicaSet alone has all desired replicas, and all of them are available.
fn is_saturated(sets: &PlannedReplicaSets<'_>) -> bool {
    let Some(newest) = sets.newest() else { return false };
    let desired = sets.bounds.replicas;

    history::desired_replicas(newest) == Some(desired.into())
        && spec_replicas(newest) == desired
        && available_replicas(newest) == desired
}

/// Returns the name and the new replica count of each active ReplicaSet, spreading the change in proportion to their
/// sizes.
fn proportional_replicas(sets: &PlannedReplicaSets<'_>) -> Vec<(String, i32)> {
    let allowed = if sets.bounds.replicas > 0 { sets.bounds.max_total() } else { 0 };
    let mut active: Vec<&ReplicaSet> = sets.active().collect();
    let total_change = allowed - active.iter().map(|set| spec_replicas(set)).sum::<i32>();

    // Among ReplicaSets of equal size, newer ones grow first and older ones shrink first, since the sort is stable.
    if total_change > 0 {
        active.reverse();
    }
    active.sort_by_key(|set| Reverse(spec_replicas(set)));

    let mut remaining = total_change;
    let mut sizes = Vec::with_capacity(active.len());
    for set in active {
        // Rounding must not hand out more than the total.
        let change = if remaining == 0 {
            0
        } else if total_change > 0 {
            proportional_change(sets, set).min(remaining)
        } else {
            proportional_change(sets, set).max(remaining)
        };
        remaining -= change;
        sizes.push((replica_sets::name(set), spec_replicas(set) + change));
    }

    // The largest ReplicaSet gets whatever rounding has left over.
    if let Some((_, largest)) = sizes.first_mut() {
        *largest = (*largest + remaining).max(0);
    }
    sizes
}

/// Returns the change of replicas by which a ReplicaSet keeps its share of the Deployment's maximum size.
fn proportional_change(sets: &PlannedReplicaSets<'_>, set: &ReplicaSet) -> i32 {
    let current = spec_replicas(set);
    if sets.bounds.replicas == 0 {
        return -current;
    }

    // Without the annotation, the Deployment's actual size is the best estimate of its previous maximum.
    let actual = sets.deployment.status.as_ref().and_then(|status| status.replicas).unwrap_or(0);
    let old_max = history::max_replicas(set).filter(|maximum| *maximum > 0).unwrap_or(i64::from(actual));
    if old_max == 0 {
        return 0;
    }

    // This is `current * new_max / old_max`, rounded half away from zero. All operands are positive.
    let new_max = i64::from(sets.bounds.max_total());
    let scaled = (2 * i64::from(current) * new_max + old_max) / (2 * old_max);
    i32::try_from(scaled).unwrap_or(i32::MAX) - current
}
