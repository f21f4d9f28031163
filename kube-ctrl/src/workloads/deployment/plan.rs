//! Plans the actions for one Deployment.

use super::conditions::{self, PROGRESSING, TIMED_OUT};
use super::replica_sets::{self, PlannedReplicaSets};
use super::strategy::{is_rolling, progress_deadline};
use super::{DeploymentReconcileInput, history, rollback, rollout, scale, status, template};
use crate::error::{Error, Result};
use crate::runner::{Action, Delete, EventToRecord, Patch, Plan, Target, controller_reference};
use crate::workloads::claim;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentCondition, DeploymentSpec, DeploymentStatus, ReplicaSet, ReplicaSetSpec,
    ReplicaSetStatus,
};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};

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
    if deployment.metadata.deletion_timestamp.is_some() {
        let status = status::calculate_status(&sets, now);
        return finish_with_status(deployment, actions, status, now);
    }

    if let Some(status) = pause_status(deployment, spec, now) {
        actions.push(update_status(deployment, status));
        return Plan::of(actions);
    }

    let paused = spec.paused == Some(true);
    let rollback_actions = || rollback::plan_rollback(deployment, &view.claim.owned).filter(|_| !paused);
    if let Some(first) = sync_revision(view, &mut sets, now).or_else(rollback_actions) {
        actions.extend(first);
        return Plan::of(actions);
    }

    if paused || scale::is_scaling_event(&sets) {
        scale::scale(&mut sets);
        actions.extend(sets.update_actions());
        if paused {
            actions.extend(cleanup(&sets));
        }
        let status = status::calculate_status(&sets, now);
        return finish_with_status(deployment, actions, status, now);
    }

    plan_rollout(view, &mut sets, actions, now)
}

fn plan_rollout(
    view: &DeploymentReconcileInput,
    sets: &mut PlannedReplicaSets<'_>,
    mut actions: Vec<Action>,
    now: Timestamp,
) -> Plan {
    let deployment = sets.deployment;
    let has_scaled = if is_rolling(sets.spec) {
        rollout::reconcile_new_replica_set(sets) || rollout::reconcile_old_replica_sets(sets)
    } else {
        rollout::scale_old_to_zero(sets)
    };

    let must_wait = has_scaled || (!is_rolling(sets.spec) && has_running_old_pods(view, sets));
    if !must_wait && !is_rolling(sets.spec) {
        if sets.newest().is_none() {
            actions.extend(create_new_replica_set(view, sets, now));
            return Plan::of(actions);
        }
        rollout::reconcile_new_replica_set(sets);
    }

    actions.extend(sets.update_actions());
    if !must_wait && deployment.status.as_ref().is_some_and(|status| status::is_complete(deployment, status))
    {
        actions.extend(cleanup(sets));
    }

    let status = status::rollout_status(sets, now);
    finish_with_status(deployment, actions, status, now)
}

/// Plans the writes that must precede any scaling: creates the new ReplicaSet, and syncs the revision
/// annotation on that ReplicaSet and on the Deployment.
fn sync_revision(
    view: &DeploymentReconcileInput,
    sets: &mut PlannedReplicaSets<'_>,
    now: Timestamp,
) -> Option<Vec<Action>> {
    let deployment = sets.deployment;
    let spec = sets.spec;
    let paused = spec.paused == Some(true);
    let Some(newest) = sets.newest() else {
        // The new ReplicaSet is created later if the Deployment is paused, is being scaled, or uses the
        // `Recreate` strategy.
        let is_deferred = paused || !is_rolling(spec) || scale::is_scaling_event(sets);
        return (!is_deferred).then(|| create_new_replica_set(view, sets, now));
    };

    let name = newest.metadata.name.clone().unwrap_or_default();
    let revision = sets.next_revision();
    sets.modify(&name, |set| {
        history::set_new_replica_set_annotations(set, deployment, revision);
        let set_spec = set.spec.given_mut();
        if set_spec.min_ready_seconds.unwrap_or(0) != spec.min_ready_seconds.unwrap_or(0) {
            set_spec.min_ready_seconds = spec.min_ready_seconds;
        }
    });

    let mut actions = sets.update_actions();
    let revision = sets.newest().map(history::revision).unwrap_or_default().to_string();
    actions.extend(set_deployment_revision(deployment, &revision));

    let lacks_condition =
        deployment.status.as_ref().is_none_or(|status| conditions::get(status, PROGRESSING).is_none());
    if lacks_condition && progress_deadline(deployment).is_some() {
        let message = format!("Found new replica set {name:?}");
        let found = conditions::new(PROGRESSING, "True", "FoundNewReplicaSet", message, now);
        actions.push(patch_condition(deployment, found).amend());
    }

    (!actions.is_empty()).then_some(actions)
}

fn create_new_replica_set(
    view: &DeploymentReconcileInput,
    sets: &PlannedReplicaSets<'_>,
    now: Timestamp,
) -> Vec<Action> {
    let deployment = sets.deployment;
    let (set, size) = build_replica_set(sets);
    let name = set.metadata.name.clone().unwrap_or_default();
    let revision = history::revision(&set).to_string();

    // If a ReplicaSet with another owner or template already has this name, the create fails and `report`
    // increments `collisionCount`.
    let mut actions = vec![Action::Create(set.into(), None)];
    if size > 0 {
        actions.push(replica_sets::scaling_event(deployment, &name, 0, size));
    }

    if progress_deadline(deployment).is_some() {
        let message = format!("Created new replica set {name:?}");
        let created = conditions::new(PROGRESSING, "True", "NewReplicaSetCreated", message, now);
        let mut patch = patch_condition(&view.deployment, created);

        // Otherwise the first new pods would be compared with the previous ReplicaSet's, and not count as progress.
        patch.body["status"]["updatedReplicas"] = Value::Null;
        patch.body["metadata"]["annotations"][history::REVISION] = revision.into();
        actions.push(patch.amend());
    } else {
        actions.extend(set_deployment_revision(deployment, &revision));
    }
    actions
}

/// Builds the ReplicaSet of a new Deployment.
pub(crate) fn first_replica_set(deployment: &Deployment) -> Option<ReplicaSet> {
    let sets = PlannedReplicaSets::empty(deployment, deployment.spec.given()?);
    Some(build_replica_set(&sets).0)
}

fn build_replica_set(sets: &PlannedReplicaSets<'_>) -> (ReplicaSet, i32) {
    let deployment = sets.deployment;
    let spec = sets.spec;
    let hash = template::current_hash(deployment);
    let template = template::with_hash_label(&spec.template, &hash);
    let size = rollout::new_replica_set_replicas(sets, 0);

    let metadata = ObjectMeta {
        name: Some(template::new_replica_set_name(deployment)),
        namespace: deployment.metadata.namespace.clone(),
        labels: template.metadata.as_ref().and_then(|meta| meta.labels.clone()),
        owner_references: Some(vec![controller_reference(deployment)]),
        ..ObjectMeta::default()
    };
    let set_spec = ReplicaSetSpec {
        replicas: Some(size),
        min_ready_seconds: spec.min_ready_seconds,
        selector: template::selector_with_hash(&spec.selector, &hash),
        template: Some(template),
    };

    let mut set = ReplicaSet { metadata, spec: Field::of(set_spec), status: None };
    history::set_new_replica_set_annotations(&mut set, deployment, sets.next_revision());
    history::set_replicas_annotations(&mut set, sets.bounds);
    (set, size)
}

/// Whether any old ReplicaSet may still have running pods, or be about to create some.
fn has_running_old_pods(view: &DeploymentReconcileInput, sets: &PlannedReplicaSets<'_>) -> bool {
    let newest = sets.newest().and_then(|set| set.metadata.uid.clone());
    let has_pods = |status: &ReplicaSetStatus| status.replicas > 0 || status.terminating_replicas > Some(0);

    sets.old().any(|set| !replica_sets::is_observed(set) || set.status.as_ref().is_some_and(has_pods))
        || view.sets_with_running_pods.iter().any(|uid| Some(uid) != newest.as_ref())
}

/// Deletes the oldest empty ReplicaSets beyond `revisionHistoryLimit`.
fn cleanup(sets: &PlannedReplicaSets<'_>) -> Vec<Action> {
    let Some(limit) = sets.spec.revision_history_limit.filter(|limit| *limit != i32::MAX) else {
        return Vec::new();
    };

    let mut old: Vec<&ReplicaSet> =
        sets.old().filter(|set| set.metadata.deletion_timestamp.is_none()).collect();
    let surplus = old.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
    old.sort_by_key(|set| history::revision(set));

    let is_empty = |set: &&&ReplicaSet| {
        let status = set.status.clone().unwrap_or_default();
        status.replicas == 0 && replica_sets::spec_replicas(set) == 0 && replica_sets::is_observed(set)
    };
    let to_delete = old.iter().take(surplus).filter(is_empty);
    to_delete.map(|set| Action::from(Delete::of(Target::of(*set)))).collect()
}

fn finish_with_status(
    deployment: &Deployment,
    mut actions: Vec<Action>,
    status: DeploymentStatus,
    now: Timestamp,
) -> Plan {
    let check = status::progress_check_delay(deployment, &status, now);
    if deployment.status.as_ref() != Some(&status) {
        actions.push(update_status(deployment, status));
    }

    let plan = Plan::of(actions);
    match check {
        Some(delay) => plan.again_after(delay),
        None => plan,
    }
}

fn update_status(deployment: &Deployment, status: DeploymentStatus) -> Action {
    Action::UpdateStatus(Deployment { status: Some(status), ..deployment.clone() }.into())
}

/// Returns a status with the `DeploymentPaused` or `DeploymentResumed` reason, if the `Progressing` condition
/// needs that update.
fn pause_status(deployment: &Deployment, spec: &DeploymentSpec, now: Timestamp) -> Option<DeploymentStatus> {
    progress_deadline(deployment)?;
    let mut status = deployment.status.clone().unwrap_or_default();
    let reason = conditions::get(&status, PROGRESSING).and_then(|current| current.reason.clone());
    if reason.as_deref() == Some(TIMED_OUT) {
        return None;
    }
    let (reason, message) = match (spec.paused == Some(true), reason.as_deref() == Some("DeploymentPaused")) {
        (true, false) => ("DeploymentPaused", "Deployment is paused"),
        (false, true) => ("DeploymentResumed", "Deployment is resumed"),
        _ => return None,
    };
    conditions::set(&mut status, conditions::new(PROGRESSING, "Unknown", reason, message.into(), now));
    Some(status)
}

/// Copies the new ReplicaSet's revision to the Deployment. Patches through the `status` subresource, where an
/// annotation change does not bump the generation.
fn set_deployment_revision(deployment: &Deployment, revision: &str) -> Option<Action> {
    let current =
        deployment.metadata.annotations.as_ref().and_then(|annotations| annotations.get(history::REVISION));
    let body = json!({"metadata": {"annotations": {history::REVISION: revision}}});
    let patch = Patch { target: Target::of(deployment), subresource: Some("status"), body };
    (current.map(String::as_str) != Some(revision)).then_some(patch.amend())
}

/// Sets a Deployment condition with a patch instead of an update, because an earlier action in this reconcile
/// has changed the Deployment and its new resourceVersion is unknown.
fn patch_condition(deployment: &Deployment, condition: DeploymentCondition) -> Patch {
    let mut status = deployment.status.clone().unwrap_or_default();
    conditions::set(&mut status, condition);
    let body = json!({"status": {"conditions": status.conditions}});
    Patch { target: Target::of(deployment), subresource: Some("status"), body }
}

/// Reports a failure to create the new ReplicaSet, with an Event and a condition or by bumping `collisionCount`.
pub(super) fn report(view: &DeploymentReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let deployment = view.deployment.as_ref();
    match outcome {
        Ok(()) | Err(Error::Conflict(_) | Error::Terminating(_) | Error::NotFound(_)) => Plan::nothing(),
        Err(Error::AlreadyExists(_)) => handle_collision(view),
        Err(error) => {
            if !plan(view, now).actions.iter().any(|action| matches!(action, Action::Create(..))) {
                return Plan::nothing();
            }

            let name = template::new_replica_set_name(deployment);
            let message = format!("Failed to create new replica set {name:?}: {error}");
            let event = EventToRecord::warning(deployment, "ReplicaSetCreateError", message.clone());
            let failed = conditions::new(PROGRESSING, "False", "ReplicaSetCreateError", message, now);
            let patch = progress_deadline(deployment).map(|_| patch_condition(deployment, failed).amend());
            Plan::of(patch.into_iter().chain([event.into()]).collect())
        }
    }
}

/// Increments `collisionCount` if another ReplicaSet has the name meant for the new ReplicaSet, so that the
/// next hash differs.
fn handle_collision(view: &DeploymentReconcileInput) -> Plan {
    let (deployment, Some(existing)) = (view.deployment.as_ref(), &view.same_name_replica_set) else {
        return Plan::nothing();
    };
    let is_owned = view.claim.members().iter().any(|set| set.metadata.uid == existing.metadata.uid);
    let desired = deployment.spec.given().map(|spec| &spec.template);
    let same = desired.is_some_and(|desired| template::has_template(existing, desired));
    if is_owned && same {
        return Plan::nothing();
    }
    let count = deployment.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let body = json!({"status": {"collisionCount": count + 1}});
    Plan::of(vec![Patch { target: Target::of(deployment), subresource: Some("status"), body }.amend()])
}
