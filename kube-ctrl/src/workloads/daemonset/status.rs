//! Computes the status of a DaemonSet.

use super::DaemonSetReconcileInput;
use super::node::NodeEligibility;
use super::plan::DaemonSetPlanner;
use crate::error::{Error, Result};
use crate::objects::pods;
use crate::runner::{Action, Plan};
use crate::workloads::revisions;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use kube_ctrl_informer::Field;

/// Plans the status update, and a requeue for when the next pod passes `minReadySeconds`.
pub(super) fn report(view: &DaemonSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let is_deleting = set.metadata.deletion_timestamp.is_some();
    let Some(spec) = set.spec.given().filter(|_| !is_deleting) else { return Plan::nothing() };
    if let Err(Error::AlreadyExists(_)) = outcome {
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let collision = revisions::bump_collision_count(
            set,
            view.same_name_revision.as_ref(),
            &spec.template,
            collisions,
        );
        return Plan::of(collision.into_iter().collect());
    }

    let planner = DaemonSetPlanner::new(view, spec, now);
    if let Some(repair) =
        outcome.as_ref().err().and_then(|error| planner.revisions.recreate_if_unpatchable(error))
    {
        return Plan::of(vec![repair]);
    }

    let status = compute_status(&planner);
    let mut report = Plan::nothing();
    if set.status.as_ref() != Some(&status) {
        let updated = DaemonSet { status: Some(status), ..set.clone() };
        report.actions.push(Action::UpdateStatus(updated.into()));
    }
    let min_ready_seconds = spec.min_ready_seconds.unwrap_or(0);
    report.again_at(pods::next_available(&view.pods.members(), min_ready_seconds, now), now)
}

fn compute_status(planner: &DaemonSetPlanner<'_>) -> DaemonSetStatus {
    let old = planner.view.set.status.clone().unwrap_or_default();
    let mut status = DaemonSetStatus {
        observed_generation: planner.view.set.metadata.generation,
        collision_count: old.collision_count,
        conditions: old.conditions,
        ..DaemonSetStatus::default()
    };
    let mut available = 0;
    let mut updated = 0;
    for (node, eligibility) in &planner.nodes {
        let pod = planner.pods.get(*node).and_then(|pods| pods.first());
        if *eligibility != NodeEligibility::ShouldRun {
            status.number_misscheduled += i32::from(pod.is_some());
            continue;
        }
        status.desired_number_scheduled += 1;
        let Some(pod) = pod else { continue };
        status.current_number_scheduled += 1;
        status.number_ready += i32::from(pods::is_ready(pod));
        available += i32::from(planner.is_available(pod));
        updated += i32::from(planner.is_current(pod));
    }
    let non_zero = |count: i32| Some(count).filter(|count| *count > 0);
    status.number_available = non_zero(available);
    status.number_unavailable = non_zero(status.desired_number_scheduled - available);
    status.updated_number_scheduled = non_zero(updated);
    status
}
