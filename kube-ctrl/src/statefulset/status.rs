//! What the status of a StatefulSet says.

use super::rollout::Versions;
use super::{View, member};
use crate::pods::{self, Pod};
use crate::runner::{Action, Plan};
use crate::{Error, Result, revisions};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetStatus};
use kube_ctrl_informer::Field;

/// A count as statuses carry it.
pub(super) fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// The status update that is due, and when to look again for pods that become available with time.
pub(super) fn report(view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let Some(spec) = set.spec.given() else { return Plan::nothing() };
    if let Err(Error::AlreadyExists(_)) = outcome {
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let collision = revisions::collision(set, view.namesake.as_ref(), &spec.template, collisions);
        return Plan::of(collision.into_iter().collect());
    }
    let status = status(view, spec, now);
    let mut report = Plan::nothing();
    if set.status.as_ref() != Some(&status) {
        let updated = StatefulSet { status: Some(status), ..set.clone() };
        report.actions.push(Action::UpdateStatus(updated.into()));
    }
    let ready = spec.min_ready_seconds.unwrap_or(0);
    report.again_at(pods::next_available(&view.pods.members(), ready, now), now)
}

fn status(view: &View, spec: &StatefulSetSpec, now: Timestamp) -> StatefulSetStatus {
    let versions = Versions::of(view, spec);
    let members = view.pods.members();
    let count = |fits: &dyn Fn(&Pod) -> bool| size(members.iter().filter(|pod| fits(pod)).count());
    let is_ready = |pod: &Pod| pods::phase(pod) == "Running" && pods::is_ready(pod);
    let ready = spec.min_ready_seconds.unwrap_or(0);
    let of = |version: &str| {
        count(&|pod: &Pod| !pods::is_terminating(pod) && member::version(pod) == Some(version))
    };
    let old = view.set.status.clone().unwrap_or_default();
    let some = |count: i32| Some(count).filter(|count| *count > 0);
    let mut status = StatefulSetStatus {
        observed_generation: view.set.metadata.generation,
        replicas: size(members.len()),
        ready_replicas: some(count(&is_ready)),
        available_replicas: Some(count(&|pod| is_ready(pod) && pods::is_available(pod, ready, now))),
        current_replicas: some(of(&versions.current)),
        updated_replicas: some(of(&versions.update)),
        collision_count: Some(old.collision_count.unwrap_or(0)),
        conditions: old.conditions,
        current_revision: Some(versions.current),
        update_revision: Some(versions.update),
    };
    complete(spec, &mut status);
    status
}

/// Once every pod is of the new version and ready, that one is the current one.
fn complete(spec: &StatefulSetSpec, status: &mut StatefulSetStatus) {
    let on_delete = spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
    let wanted = spec.replicas.unwrap_or(1);
    let counts = [status.updated_replicas.unwrap_or(0), status.ready_replicas.unwrap_or(0), status.replicas];
    if on_delete != Some("OnDelete") && counts == [wanted; 3] {
        status.current_replicas = status.updated_replicas;
        status.current_revision.clone_from(&status.update_revision);
    }
}
