//! What to do for one StatefulSet.

use super::events::{self, CREATE, DELETE, UPDATE};
use super::rollout::Versions;
use super::{View, claims, member};
use crate::pods::{self, Pod};
use crate::runner::{Action, Delete, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSetSpec;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// When a set looks again whose pod has to wait for a claim to be gone.
const LATER: Duration = Duration::from_secs(5);

/// A set while its plan is being made.
#[derive(Debug)]
pub(super) struct Steps<'a> {
    pub(super) view: &'a View,
    pub(super) versions: Versions<'a>,
    /// The ordinals that the set wants pods for, with those that there are.
    pub(super) places: Vec<(i32, Option<Arc<Pod>>)>,
    /// The pods that it has no place for, the highest ordinals first.
    condemned: Vec<(i32, Arc<Pod>)>,
    spec: &'a StatefulSetSpec,
    now: Timestamp,
    ordered: bool,
}

/// What is to be done for one pod, and whether those after it have to wait.
struct Step {
    actions: Vec<Action>,
    wait: bool,
}

/// The next steps.
pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.pods.actions(set);
    actions.extend(view.revisions.actions(set));
    let Some(spec) = set.spec.given().filter(|_| set.metadata.deletion_timestamp.is_none()) else {
        return Plan::of(actions);
    };
    let steps = Steps::of(view, spec, now);
    actions.extend(steps.versions.revisions.write.clone());
    actions.extend(steps.take());
    actions.extend(steps.versions.truncate(view, spec));
    let plan = Plan::of(actions);
    if steps.waits_for_claims() { plan.again_after(LATER) } else { plan }
}

impl<'a> Steps<'a> {
    fn of(view: &'a View, spec: &'a StatefulSetSpec, now: Timestamp) -> Self {
        let members = view.pods.members().into_iter();
        let mut pods: BTreeMap<i32, Arc<Pod>> =
            members.filter_map(|pod| Some((member::ordinal(&view.set, &pod)?, pod))).collect();
        let places =
            member::places(spec, pods.len()).map(|ordinal| (ordinal, pods.remove(&ordinal))).collect();
        let wanted = member::range(spec);
        let condemned = pods.into_iter().rev().filter(|(ordinal, _)| !wanted.contains(ordinal)).collect();
        let ordered = spec.pod_management_policy.as_deref() != Some("Parallel");
        Self { view, versions: Versions::of(view, spec), places, condemned, spec, now, ordered }
    }

    fn take(&self) -> Vec<Action> {
        let steps = self.places.iter().map(|(ordinal, pod)| self.place(*ordinal, pod.as_deref()));
        let (mut actions, waits) = self.gather(steps);
        if waits {
            return actions;
        }
        actions
            .extend(self.condemned.iter().flat_map(|(ordinal, pod)| claims::tie(self.view, pod, *ordinal)));
        // The lowest of those that are not available may go though it is not.
        let first = self.condemned.iter().rev().find(|(_, pod)| !self.is_available(pod)).map(|(at, _)| *at);
        let steps = self.condemned.iter().map(|(ordinal, pod)| self.part(pod, first == Some(*ordinal)));
        let (parted, waits) = self.gather(steps);
        actions.extend(parted);
        if !waits {
            actions.extend(self.roll());
        }
        actions
    }

    /// In order up to the first that the others have to wait for, or all at once.
    fn gather(&self, steps: impl Iterator<Item = Step>) -> (Vec<Action>, bool) {
        if !self.ordered {
            let all = steps.map(|step| step.actions).filter(|actions| !actions.is_empty());
            let all: Vec<Action> = all.map(Action::InOrder).collect();
            return (if all.is_empty() { all } else { vec![Action::SlowStart(all)] }, false);
        }
        let mut actions = Vec::new();
        for step in steps {
            actions.extend(step.actions);
            if step.wait {
                return (actions, true);
            }
        }
        (actions, false)
    }

    /// Whether a pod is available and stays.
    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        let ready = self.spec.min_ready_seconds.unwrap_or(0);
        pods::phase(pod) == "Running"
            && pods::is_available(pod, ready, self.now)
            && !pods::is_terminating(pod)
    }

    fn place(&self, ordinal: i32, pod: Option<&Pod>) -> Step {
        let Some(pod) = pod else { return Step { actions: self.create(ordinal), wait: true } };
        if pods::is_terminal(pod) {
            let actions = if pods::is_terminating(pod) { Vec::new() } else { self.delete(pod) };
            return Step { actions, wait: true };
        }
        let mut actions = match pods::phase(pod) {
            "Pending" => claims::missing(self.view, ordinal).unwrap_or_default(),
            _ => Vec::new(),
        };
        if self.ordered && !self.is_available(pod) {
            return Step { actions, wait: true };
        }
        actions.extend(self.identify(ordinal, pod));
        actions.extend(claims::tie(self.view, pod, ordinal));
        Step { actions, wait: false }
    }

    fn waits_for_claims(&self) -> bool {
        let mut missing = self.places.iter().filter(|(_, pod)| pod.is_none()).map(|(ordinal, _)| *ordinal);
        missing.any(|ordinal| {
            claims::is_stale(self.view, ordinal) || claims::missing(self.view, ordinal).is_err()
        })
    }

    fn create(&self, ordinal: i32) -> Vec<Action> {
        let (set, name) = (self.view.set.as_ref(), member::name(&self.view.set, ordinal));
        if claims::is_stale(self.view, ordinal) {
            return Vec::new();
        }
        let mut actions = match claims::missing(self.view, ordinal) {
            Ok(actions) => actions,
            Err(why) => return vec![events::refused(set, &name, &why)],
        };
        let (version, template) = self.versions.for_new(self.view, self.spec, ordinal);
        let pod = member::make(set, &template, &version, ordinal);
        let announce = Box::new(events::failure(set, CREATE, &name));
        actions.extend([Action::Create(pod.into(), Some(announce)), events::success(set, CREATE, &name)]);
        actions
    }

    /// Deletes a pod.
    pub(super) fn delete(&self, pod: &Pod) -> Vec<Action> {
        let (set, name) = (self.view.set.as_ref(), pod.metadata.name.as_deref().unwrap_or_default());
        let announce = Some(events::failure(set, DELETE, name));
        let delete = Delete { announce, ..Delete::of(Target::of(pod)) };
        vec![delete.into(), events::success(set, DELETE, name)]
    }

    /// Gives a pod, such as one taken over, the labels by which it can be found alone.
    fn identify(&self, ordinal: i32, pod: &Pod) -> Vec<Action> {
        if member::has_identity(pod) {
            return Vec::new();
        }
        let labels: serde_json::Map<_, _> = member::identity(&self.view.set, ordinal)
            .map(|(label, value)| (label.to_owned(), value.into()))
            .into_iter()
            .collect();
        let body = json!({"metadata": {"labels": labels}});
        let patch = Patch { target: Target::of(pod), subresource: None, body };
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        vec![patch.into(), events::success(&self.view.set, UPDATE, name)]
    }

    fn part(&self, pod: &Pod, first_unavailable: bool) -> Step {
        if pods::is_terminating(pod) || (self.ordered && !first_unavailable && !self.is_available(pod)) {
            return Step { actions: Vec::new(), wait: true };
        }
        Step { actions: self.delete(pod), wait: true }
    }
}
