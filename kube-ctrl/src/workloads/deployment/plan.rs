//! Plans the actions for one Deployment.

use super::replica_sets::{self, PlannedReplicaSets};
use super::strategy::is_rolling;
use super::{DeploymentReconcileInput, history, new_replica_set, rollback, rollout, scale, status};
use crate::runner::{Action, Delete, EventToRecord, Key, Plan, Target};
use crate::workloads::claim;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, ReplicaSet};
use kube_ctrl_informer::Field;

/// The `revisionHistoryLimit` that keeps all old ReplicaSets.
const UNLIMITED_HISTORY: i32 = i32::MAX;

/// Plans one reconcile of a Deployment. Each plan makes the decisions that the observed state allows, and its
/// writes trigger the next reconcile.
pub(super) fn plan(view: &DeploymentReconcileInput, now: Timestamp) -> Plan {
    let deployment = view.deployment.as_ref();
    let Some(spec) = deployment.spec.given() else { return Plan::nothing() };
    if !claim::has_requirements(&spec.selector) {
        let message = "This deployment is selecting all pods. A non-empty selector is required.";
        return Plan::of(vec![EventToRecord::warning(deployment, "SelectingAll", message).into()]);
    }

    let mut sets = PlannedReplicaSets::new(view, spec);
    let mut actions = view.claim.actions(deployment);

    // The ReplicaSets of a deleted Deployment are left to the garbage collector.
    if deployment.metadata.deletion_timestamp.is_some() {
        let status = status::calculate_status(&sets, now);
        return finish_with_status(deployment, actions, status, now);
    }

    // Pausing and resuming are recorded first, so that the paused time does not count towards the progress deadline.
    let is_paused = spec.paused == Some(true);
    if let Some(status) = status::pause_status(deployment, spec, now) {
        actions.push(update_status(deployment, status));
        return Plan::of(actions);
    }

    let revision_writes = new_replica_set::sync(&mut sets, now);
    if !revision_writes.is_empty() {
        actions.extend(revision_writes);
        return Plan::of(actions);
    }

    if !is_paused && let Some(rollback_writes) = rollback::plan_rollback(deployment, &view.claim.owned) {
        actions.extend(rollback_writes);
        return Plan::of(actions);
    }

    // A pause stops the rollout, but not scaling.
    if is_paused || scale::is_scaling_event(&sets) {
        scale::scale(&mut sets);
        actions.extend(sets.update_actions());
        if is_paused {
            actions.extend(truncate_history(&sets));
        }
        let status = status::calculate_status(&sets, now);
        return finish_with_status(deployment, actions, status, now);
    }

    plan_rollout(view, &mut sets, actions, now)
}

/// Adds the next step of a rollout to `actions`.
fn plan_rollout(
    view: &DeploymentReconcileInput,
    sets: &mut PlannedReplicaSets<'_>,
    mut actions: Vec<Action>,
    now: Timestamp,
) -> Plan {
    let deployment = sets.deployment;

    let step = if is_rolling(sets.spec) { rolling_update_step(sets) } else { recreate_step(view, sets) };
    if step == RolloutStep::NeedsNewReplicaSet {
        actions.extend(new_replica_set::create(sets, now));
        return Plan::of(actions);
    }
    actions.extend(sets.update_actions());

    // The stored status may claim a complete rollout although the pods of an old ReplicaSet are still terminating.
    let is_complete =
        deployment.status.as_ref().is_some_and(|status| status::is_complete(deployment, status));
    if is_complete && step == RolloutStep::MayBeComplete {
        actions.extend(truncate_history(sets));
    }

    let status = status::rollout_status(sets, now);
    finish_with_status(deployment, actions, status, now)
}

/// The state of a rollout after one step of its strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RolloutStep {
    /// Replicas are being moved, or old pods have yet to terminate.
    InProgress,
    /// The old pods are gone, so the `Recreate` strategy can create the new ReplicaSet.
    NeedsNewReplicaSet,
    /// The strategy waits for nothing, so the status tells whether the rollout is complete.
    MayBeComplete,
}

fn rolling_update_step(sets: &mut PlannedReplicaSets<'_>) -> RolloutStep {
    let has_scaled = rollout::rolling_update(sets);
    if has_scaled { RolloutStep::InProgress } else { RolloutStep::MayBeComplete }
}

/// Takes one step of the `Recreate` strategy, under which no new pod may run beside an old one.
fn recreate_step(view: &DeploymentReconcileInput, sets: &mut PlannedReplicaSets<'_>) -> RolloutStep {
    let has_scaled_down = rollout::scale_old_to_zero(sets);
    if has_scaled_down {
        return RolloutStep::InProgress;
    }
    if has_running_old_pods(view, sets) {
        tracing::debug!(deployment = %Key::of(sets.deployment), "waiting for the old pods to terminate");
        return RolloutStep::InProgress;
    }
    if sets.newest().is_none() {
        return RolloutStep::NeedsNewReplicaSet;
    }

    rollout::reconcile_new_replica_set(sets);
    RolloutStep::MayBeComplete
}

/// Whether any old ReplicaSet may still have running pods, or be about to create some.
fn has_running_old_pods(view: &DeploymentReconcileInput, sets: &PlannedReplicaSets<'_>) -> bool {
    if sets.old().any(|set| !replica_sets::is_observed(set) || reports_pods(set)) {
        return true;
    }

    // Not every ReplicaSet controller reports `terminatingReplicas`, so the pods themselves are checked too.
    let newest_uid = sets.newest().and_then(|set| set.metadata.uid.as_ref());
    view.sets_with_running_pods.iter().any(|uid| Some(uid) != newest_uid)
}

fn reports_pods(set: &ReplicaSet) -> bool {
    let Some(status) = &set.status else { return false };
    status.replicas > 0 || status.terminating_replicas.unwrap_or(0) > 0
}

/// Deletes the oldest ReplicaSets beyond `revisionHistoryLimit`, unless they have or may get pods.
fn truncate_history(sets: &PlannedReplicaSets<'_>) -> Vec<Action> {
    let limit = match sets.spec.revision_history_limit {
        None | Some(UNLIMITED_HISTORY) => return Vec::new(),
        Some(limit) => usize::try_from(limit).unwrap_or(0),
    };

    let mut old: Vec<&ReplicaSet> =
        sets.old().filter(|set| set.metadata.deletion_timestamp.is_none()).collect();
    old.sort_by_key(|set| history::revision(set));
    let surplus = old.len().saturating_sub(limit);

    old.into_iter()
        .take(surplus)
        .filter(|set| is_scaled_to_zero(set))
        .map(|set| Action::from(Delete::of(Target::of(set))))
        .collect()
}

fn is_scaled_to_zero(set: &ReplicaSet) -> bool {
    replica_sets::spec_replicas(set) == 0
        && replica_sets::status_replicas(set) == 0
        && replica_sets::is_observed(set)
}

/// Completes a plan with the status update, if the status has changed, and the requeue for the progress deadline.
fn finish_with_status(
    deployment: &Deployment,
    actions: Vec<Action>,
    status: DeploymentStatus,
    now: Timestamp,
) -> Plan {
    let mut plan = Plan::of(actions);

    // A stuck rollout causes no watch event, so the deadline needs a requeue of its own.
    if let Some(delay) = status::progress_check_delay(deployment, &status, now) {
        plan = plan.again_after(delay);
    }
    if deployment.status.as_ref() != Some(&status) {
        plan.actions.push(update_status(deployment, status));
    }
    plan
}

fn update_status(deployment: &Deployment, status: DeploymentStatus) -> Action {
    Action::UpdateStatus(Deployment { status: Some(status), ..deployment.clone() }.into())
}
