//! Proportional scaling of ReplicaSets, for a Deployment that is scaled during a rollout or while paused.

use super::history;
use super::replica_sets::{PlannedReplicaSets, available_replicas, spec_replicas};
use k8s_openapi::api::apps::v1::ReplicaSet;

fn replica_set_name(set: &ReplicaSet) -> String {
    set.metadata.name.clone().unwrap_or_default()
}

/// Whether the Deployment's replica count has changed since its ReplicaSets were last scaled.
pub(super) fn is_scaling_event(sets: &PlannedReplicaSets<'_>) -> bool {
    let replicas = i64::from(sets.bounds.replicas);
    sets.active().any(|set| history::desired_replicas(set).is_some_and(|desired| desired != replicas))
}

/// Distributes the Deployment's replicas over its ReplicaSets.
pub(super) fn scale(sets: &mut PlannedReplicaSets<'_>) {
    let desired = sets.bounds.replicas;
    if let Some(set) = find_active_or_latest(sets) {
        if spec_replicas(set) != desired || is_scaling_event(sets) {
            let name = replica_set_name(set);
            sets.scale(&name, desired);
        }
    } else if is_saturated(sets) {
        let old: Vec<String> =
            sets.old().filter(|set| spec_replicas(set) > 0).map(replica_set_name).collect();
        old.iter().for_each(|name| sets.scale(name, 0));
    } else if super::strategy::is_rolling(sets.spec) {
        for (name, size) in proportional_replicas(sets) {
            sets.scale(&name, size);
        }
    }
}

/// Returns the only ReplicaSet with replicas, or the latest if none has any. Returns `None` if several
/// have replicas.
fn find_active_or_latest<'a>(sets: &'a PlannedReplicaSets<'_>) -> Option<&'a ReplicaSet> {
    let mut active = sets.active();
    match (active.next(), active.next()) {
        (None, _) => sets.newest().or_else(|| sets.old().next_back()),
        (Some(only), None) => Some(only),
        _ => None,
    }
}

fn is_saturated(sets: &PlannedReplicaSets<'_>) -> bool {
    let desired = sets.bounds.replicas;
    sets.newest().is_some_and(|set| {
        history::desired_replicas(set) == Some(desired.into())
            && spec_replicas(set) == desired
            && available_replicas(set) == desired
    })
}

/// Returns the new replica count of each active ReplicaSet, spreading the change in proportion to their
/// sizes. The largest gets the rounding remainder.
fn proportional_replicas(sets: &PlannedReplicaSets<'_>) -> Vec<(String, i32)> {
    let allowed = if sets.bounds.replicas > 0 { sets.bounds.max_total() } else { 0 };
    let mut active: Vec<&ReplicaSet> = sets.active().collect();
    let change = allowed - active.iter().map(|set| spec_replicas(set)).sum::<i32>();

    if change > 0 {
        active.reverse();
    }
    // Among ReplicaSets of equal size, newer ones grow first and older ones shrink first, since the sort is stable.
    active.sort_by_key(|set| std::cmp::Reverse(spec_replicas(set)));

    let mut distributed = 0;
    let mut shares: Vec<(String, i32)> = Vec::with_capacity(active.len());
    for set in active {
        let share = proportion(sets, set, change, distributed);
        distributed += share;
        shares.push((replica_set_name(set), spec_replicas(set) + share));
    }

    if let Some((_, largest)) = shares.first_mut() {
        *largest = (*largest + change - distributed).max(0);
    }
    shares
}

fn proportion(sets: &PlannedReplicaSets<'_>, set: &ReplicaSet, change: i32, distributed: i32) -> i32 {
    let remaining = change - distributed;
    if remaining == 0 {
        return 0;
    }
    let fraction = fraction(sets, set);
    if change > 0 { fraction.min(remaining) } else { fraction.max(remaining) }
}

fn fraction(sets: &PlannedReplicaSets<'_>, set: &ReplicaSet) -> i32 {
    if sets.bounds.replicas == 0 {
        return -spec_replicas(set);
    }
    let reported = sets.deployment.status.as_ref().and_then(|status| status.replicas).unwrap_or(0);
    let before = history::max_replicas(set).filter(|maximum| *maximum > 0).unwrap_or(i64::from(reported));
    if before == 0 {
        return 0;
    }
    // Round the proportional replica count half away from zero. All operands are positive.
    let scaled =
        (2 * i64::from(spec_replicas(set)) * i64::from(sets.bounds.max_total()) + before) / (2 * before);
    i32::try_from(scaled).unwrap_or(i32::MAX) - spec_replicas(set)
}
