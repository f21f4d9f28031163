//! Computes the status of a StatefulSet.

use super::plan::StatefulSetPlanner;
use super::{StatefulSetReconcileInput, member};
use crate::error::{Error, Result};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Plan};
use crate::workloads::revisions;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetStatus};
use kube_ctrl_informer::Field;

/// Converts a count to the `i32` of a status field, saturating.
pub(super) fn saturating_i32(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Plans the status update, if any, and a requeue for when the next pod passes `minReadySeconds`.
pub(super) fn report(view: &StatefulSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let Some(spec) = set.spec.given() else { return Plan::nothing() };
    if let Err(Error::AlreadyExists(_)) = outcome {
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let collision = revisions::bump_collision_count(
            set,
            view.conflicting_revision.as_ref(),
            &spec.template,
            collisions,
        );
        if let Some(collision) = collision {
            return Plan::of(vec![collision]);
        }
    }

    let planner = StatefulSetPlanner::new(view, spec, now);
    let history = &planner.rollout.revisions;
    if let Some(repair) = outcome.as_ref().err().and_then(|error| history.recreate_if_unpatchable(error)) {
        return Plan::of(vec![repair]);
    }

    let has_rolled = outcome.is_ok() && set.metadata.deletion_timestamp.is_none();
    let deleted = if has_rolled { planner.pods_to_replace() } else { Vec::new() };
    let status = status(&planner, spec, &deleted, now);
    let mut report = Plan::nothing();
    if set.status.as_ref() != Some(&status) {
        let updated = StatefulSet { status: Some(status), ..set.clone() };
        report.actions.push(Action::UpdateStatus(updated.into()));
    }
    let ready = spec.min_ready_seconds.unwrap_or(0);
    report.again_at(pods::next_available(&view.pods.members(), ready, now), now)
}

/// Computes the status. The pods just `deleted` leave `currentReplicas` at once: without `rollingUpdate`, that
/// count decides the revision of their replacements.
fn status(
    planner: &StatefulSetPlanner<'_>,
    spec: &StatefulSetSpec,
    deleted: &[&Pod],
    now: Timestamp,
) -> StatefulSetStatus {
    let StatefulSetPlanner { view, rollout: versions, .. } = planner;
    let is_deleted =
        |pod: &Pod| pods::is_terminating(pod) || deleted.iter().any(|other| std::ptr::eq(*other, pod));
    let members = view.pods.members();
    let count = |predicate: &dyn Fn(&Pod) -> bool| {
        saturating_i32(members.iter().filter(|pod| predicate(pod)).count())
    };
    let is_ready = |pod: &Pod| pods::phase(pod) == "Running" && pods::is_ready(pod);
    let ready = spec.min_ready_seconds.unwrap_or(0);
    let count_at_revision =
        |version: &str| count(&|pod: &Pod| !is_deleted(pod) && member::revision_name(pod) == Some(version));
    let old = view.set.status.clone().unwrap_or_default();
    let nonzero = |count: i32| Some(count).filter(|count| *count > 0);
    let mut status = StatefulSetStatus {
        observed_generation: view.set.metadata.generation,
        replicas: saturating_i32(members.len()),
        ready_replicas: nonzero(count(&is_ready)),
        available_replicas: Some(count(&|pod| is_ready(pod) && pods::is_available(pod, ready, now))),
        current_replicas: nonzero(count_at_revision(&versions.current)),
        updated_replicas: nonzero(count_at_revision(&versions.update)),
        collision_count: Some(old.collision_count.unwrap_or(0)),
        conditions: old.conditions,
        current_revision: Some(versions.current.clone()),
        update_revision: Some(versions.update.clone()),
    };
    complete_update(spec, &mut status);
    status
}

/// Promotes the update revision to the current revision once every pod is updated and ready.
fn complete_update(spec: &StatefulSetSpec, status: &mut StatefulSetStatus) {
    let replicas = spec.replicas.unwrap_or(1);
    let counts = [status.updated_replicas.unwrap_or(0), status.ready_replicas.unwrap_or(0), status.replicas];
    if counts == [replicas; 3] {
        status.current_replicas = status.updated_replicas;
        status.current_revision.clone_from(&status.update_revision);
    }
}
