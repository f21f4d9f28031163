//! Creates the ReplicaSet for a Deployment's current pod template, and keeps its revision the highest.

use super::conditions::{self, PROGRESSING};
use super::replica_sets::{self, PlannedReplicaSets};
use super::strategy::{is_rolling, progress_deadline};
use super::{history, rollout, scale, template};
use crate::objects::metadata::annotation;
use crate::runner::{Action, Patch, Target, controller_reference};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet, ReplicaSetSpec};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};

/// Plans the writes that must precede any scaling: creates the new ReplicaSet, and syncs the revision
/// annotation on that ReplicaSet and on the Deployment. Returns no action if there is nothing to write yet.
pub(super) fn sync(sets: &mut PlannedReplicaSets<'_>, now: Timestamp) -> Vec<Action> {
    let deployment = sets.deployment;
    let spec = sets.spec;

    let Some(newest) = sets.newest() else {
        // The new ReplicaSet is created later if the Deployment is paused, is being scaled, or uses the
        // `Recreate` strategy.
        let is_deferred = spec.paused == Some(true) || !is_rolling(spec) || scale::is_scaling_event(sets);
        return if is_deferred { Vec::new() } else { create(sets, now) };
    };

    // After a rollback, the new ReplicaSet is a former old one, whose revision and annotations are out of date.
    let name = replica_sets::name(newest);
    let next_revision = sets.next_revision();
    sets.modify(&name, |set| {
        history::set_new_replica_set_annotations(set, deployment, next_revision);

        let set_spec = set.spec.given_mut();
        if set_spec.min_ready_seconds.unwrap_or(0) != spec.min_ready_seconds.unwrap_or(0) {
            set_spec.min_ready_seconds = spec.min_ready_seconds;
        }
    });
    let mut actions = sets.update_actions();

    let revision = sets.newest().map_or(0, history::revision);
    if let Some(patch) = revision_patch(deployment, revision) {
        actions.push(patch.amend());
    }

    // The progress deadline is measured from the `Progressing` condition's last update.
    let lacks_condition =
        deployment.status.as_ref().is_none_or(|status| conditions::get(status, PROGRESSING).is_none());
    if lacks_condition && progress_deadline(deployment).is_some() {
        let message = format!("Found new replica set {name:?}");
        let found = conditions::new(PROGRESSING, "True", "FoundNewReplicaSet", message, now);
        actions.push(conditions::patch(deployment, found).amend());
    }

    actions
}

/// Plans the creation of the new ReplicaSet, and the update of the Deployment that records it.
pub(super) fn create(sets: &PlannedReplicaSets<'_>, now: Timestamp) -> Vec<Action> {
    let deployment = sets.deployment;
    let set = build(sets);
    let name = replica_sets::name(&set);
    let replicas = replica_sets::spec_replicas(&set);
    let revision = history::revision(&set);

    // If a ReplicaSet with another owner or template already has this name, the create fails and
    // `create_failure::report` increments `collisionCount`.
    let mut actions = vec![Action::Create(set.into(), None)];
    if replicas > 0 {
        actions.push(replica_sets::scaling_event(deployment, &name, 0, replicas));
    }

    if progress_deadline(deployment).is_some() {
        let message = format!("Created new replica set {name:?}");
        let created = conditions::new(PROGRESSING, "True", "NewReplicaSetCreated", message, now);
        let mut patch = conditions::patch(deployment, created);

        // Otherwise the first new pods would be compared with the previous ReplicaSet's, and not count as progress.
        patch.body["status"]["updatedReplicas"] = Value::Null;
        // The revision shares the condition's write.
        patch.body["metadata"]["annotations"][history::REVISION] = revision.to_string().into();
        actions.push(patch.amend());
    } else if let Some(patch) = revision_patch(deployment, revision) {
        actions.push(patch.amend());
    }
    actions
}

/// Builds the ReplicaSet of a Deployment that has none yet.
pub(crate) fn first_replica_set(deployment: &Deployment, spec: &DeploymentSpec) -> ReplicaSet {
    build(&PlannedReplicaSets::empty(deployment, spec))
}

fn build(sets: &PlannedReplicaSets<'_>) -> ReplicaSet {
    let deployment = sets.deployment;
    let spec = sets.spec;

    // The hash label keeps the selectors of a Deployment's ReplicaSets from overlapping.
    let hash = template::current_hash(deployment);
    let template = template::with_hash_label(&spec.template, &hash);

    let metadata = ObjectMeta {
        name: Some(template::new_replica_set_name(deployment)),
        namespace: deployment.metadata.namespace.clone(),
        labels: template.metadata.as_ref().and_then(|meta| meta.labels.clone()),
        owner_references: Some(vec![controller_reference(deployment)]),
        ..ObjectMeta::default()
    };
    let set_spec = ReplicaSetSpec {
        replicas: Some(rollout::new_replica_set_replicas(sets, 0)),
        min_ready_seconds: spec.min_ready_seconds,
        selector: template::selector_with_hash(&spec.selector, &hash),
        template: Some(template),
    };

    let mut set = ReplicaSet { metadata, spec: Field::of(set_spec), status: None };
    history::set_new_replica_set_annotations(&mut set, deployment, sets.next_revision());
    history::set_replicas_annotations(&mut set, sets.bounds);
    set
}

/// Returns the patch that sets the Deployment's revision annotation, unless it has that value already.
fn revision_patch(deployment: &Deployment, revision: i64) -> Option<Patch> {
    let revision = revision.to_string();
    if annotation(&deployment.metadata, history::REVISION) == Some(revision.as_str()) {
        return None;
    }

    // Through the `status` subresource, an annotation change does not bump the generation.
    let body = json!({"metadata": {"annotations": {history::REVISION: revision}}});
    Some(Patch { target: Target::of(deployment), subresource: Some("status"), body })
}
