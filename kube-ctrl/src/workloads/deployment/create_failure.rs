//! Handles a failure to create a Deployment's new ReplicaSet.

use super::conditions::{self, PROGRESSING};
use super::strategy::progress_deadline;
use super::{DeploymentReconcileInput, plan, template};
use crate::error::{Error, Result};
use crate::runner::{Action, EventToRecord, Key, Patch, Plan, Target};
use jiff::Timestamp;
use kube_ctrl_informer::Field;
use serde_json::json;

const CREATE_ERROR: &str = "ReplicaSetCreateError";

/// Reports a failure to create the new ReplicaSet, with an Event and a condition or by bumping `collisionCount`.
pub(super) fn report(view: &DeploymentReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    match outcome {
        Ok(()) | Err(Error::Conflict(_) | Error::Terminating(_) | Error::NotFound(_)) => Plan::nothing(),
        Err(Error::AlreadyExists(_)) => handle_collision(view),
        Err(error) => report_error(view, error, now),
    }
}

fn report_error(view: &DeploymentReconcileInput, error: &Error, now: Timestamp) -> Plan {
    let deployment = view.deployment.as_ref();

    // The error does not say which action failed. Planning is pure, so planning again tells whether there was a create.
    let has_create = plan::plan(view, now).actions.iter().any(|action| matches!(action, Action::Create(..)));
    if !has_create {
        return Plan::nothing();
    }

    let name = template::new_replica_set_name(deployment);
    let message = format!("Failed to create new replica set {name:?}: {error}");

    let mut actions = Vec::new();
    if progress_deadline(deployment).is_some() {
        let failed = conditions::new(PROGRESSING, "False", CREATE_ERROR, message.clone(), now);
        actions.push(conditions::patch(deployment, failed).amend());
    }
    actions.push(EventToRecord::warning(deployment, CREATE_ERROR, message).into());
    Plan::of(actions)
}

/// Increments `collisionCount` if another ReplicaSet has the name meant for the new ReplicaSet, so that the
/// next hash differs.
fn handle_collision(view: &DeploymentReconcileInput) -> Plan {
    let deployment = view.deployment.as_ref();
    // The cache does not show the other ReplicaSet yet. It may be the Deployment's own, which the retry will tell.
    let Some(existing) = &view.same_name_replica_set else { return Plan::nothing() };

    let is_owned = view.claim.members().iter().any(|set| set.metadata.uid == existing.metadata.uid);
    let has_template =
        deployment.spec.given().is_some_and(|spec| template::has_template(existing, &spec.template));
    if is_owned && has_template {
        return Plan::nothing();
    }
    tracing::debug!(deployment = %Key::of(deployment), "ReplicaSet name is taken, incrementing collisionCount");

    let count = deployment.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let body = json!({"status": {"collisionCount": count + 1}});
    let patch = Patch { target: Target::of(deployment), subresource: Some("status"), body };
    Plan::of(vec![patch.amend()])
}
