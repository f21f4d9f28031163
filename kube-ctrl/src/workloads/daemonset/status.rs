//! Computes the status of a DaemonSet.

use super::node::NodeEligibility;
use super::plan::DaemonSetPlanner;
use super::{DaemonSetReconcileInput, collision_count};
use crate::error::{Error, Result};
use crate::objects::pods;
use crate::runner::{Action, Plan};
use crate::workloads::fields::omit_zero;
use crate::workloads::revisions;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use kube_ctrl_informer::Field;

/// Plans the status update, and a requeue for when the next pod passes `minReadySeconds`.
pub(super) fn report(view: &DaemonSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    if set.metadata.deletion_timestamp.is_some() {
        return Plan::nothing();
    }
    let Some(spec) = set.spec.given() else { return Plan::nothing() };

    // Pods get generated names, so the name that exists already is the new ControllerRevision's.
    if let Err(Error::AlreadyExists(_)) = outcome {
        let existing = view.same_name_revision.as_ref();
        return match revisions::bump_collision_count(set, existing, &spec.template, collision_count(set)) {
            Some(update) => Plan::of(vec![update]),
            None => Plan::nothing(),
        };
    }

    let planner = DaemonSetPlanner::new(view, spec, now);
    if let Err(error) = outcome
        && let Some(repair) = planner.revisions.recreate_if_unpatchable(error)
    {
        return Plan::of(vec![repair]);
    }

    let mut report = Plan::nothing();
    let status = compute_status(&planner);
    if set.status.as_ref() != Some(&status) {
        let updated = DaemonSet { status: Some(status), ..set.clone() };
        report.actions.push(Action::UpdateStatus(updated.into()));
    }

    // A pod becomes available without any change to it, so no watch event would trigger that reconcile.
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
    for (&node, &eligibility) in &planner.nodes {
        let should_run = eligibility == NodeEligibility::ShouldRun;
        if should_run {
            status.desired_number_scheduled += 1;
        }

        // The status counts nodes, not pods. During a surge, a node is judged by its oldest pod.
        let Some(pod) = planner.pods.get(node).and_then(|pods| pods.first()) else { continue };
        if !should_run {
            status.number_misscheduled += 1;
            continue;
        }

        status.current_number_scheduled += 1;
        if pods::is_ready(pod) {
            status.number_ready += 1;
        }
        if planner.is_available(pod) {
            available += 1;
        }
        if planner.is_current(pod) {
            updated += 1;
        }
    }

    status.number_available = omit_zero(available);
    status.number_unavailable = omit_zero(status.desired_number_scheduled - available);
    status.updated_number_scheduled = omit_zero(updated);
    status
}
