//! What the status of a DaemonSet says.

use super::View;
use super::node::Place;
use super::plan::Steps;
use crate::runner::{Action, Plan};
use crate::{Error, Result, pods, revisions};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use kube_ctrl_informer::Field;

/// The status update that is due, and when to look again for pods that become available with time.
pub(super) fn report(view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let leaving = set.metadata.deletion_timestamp.is_some();
    let Some(spec) = set.spec.given().filter(|_| !leaving) else { return Plan::nothing() };
    if let Err(Error::AlreadyExists(_)) = outcome {
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let collision = revisions::collision(set, view.namesake.as_ref(), &spec.template, collisions);
        return Plan::of(collision.into_iter().collect());
    }
    let status = status(&Steps::of(view, spec, now));
    let mut report = Plan::nothing();
    if set.status.as_ref() != Some(&status) {
        let updated = DaemonSet { status: Some(status), ..set.clone() };
        report.actions.push(Action::UpdateStatus(updated.into()));
    }
    let ready = spec.min_ready_seconds.unwrap_or(0);
    report.again_at(pods::next_available(&view.pods.members(), ready, now), now)
}

fn status(steps: &Steps<'_>) -> DaemonSetStatus {
    let old = steps.view.set.status.clone().unwrap_or_default();
    let mut status = DaemonSetStatus {
        observed_generation: steps.view.set.metadata.generation,
        collision_count: old.collision_count,
        conditions: old.conditions,
        ..DaemonSetStatus::default()
    };
    let (mut available, mut updated) = (0, 0);
    for (node, place) in &steps.nodes {
        let pod = steps.pods.get(*node).and_then(|pods| pods.first());
        if *place != Place::Wanted {
            status.number_misscheduled += i32::from(pod.is_some());
            continue;
        }
        status.desired_number_scheduled += 1;
        let Some(pod) = pod else { continue };
        status.current_number_scheduled += 1;
        status.number_ready += i32::from(pods::is_ready(pod));
        available += i32::from(steps.is_available(pod));
        updated += i32::from(steps.is_current(pod));
    }
    let some = |count: i32| Some(count).filter(|count| *count > 0);
    status.number_available = some(available);
    status.number_unavailable = some(status.desired_number_scheduled - available);
    status.updated_number_scheduled = some(updated);
    status
}
