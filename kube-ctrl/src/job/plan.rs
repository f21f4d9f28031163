//! What to do for one Job.

use super::facts::Facts;
use super::manage::Moves;
use super::{TRACKING, View, is_tracked};
use crate::pods::{self, Pod};
use crate::replicaset::{announce, delete};
use crate::runner::{Action, Note, Patch, Plan, Target};
use jiff::Timestamp;
use serde_json::json;
use std::sync::Arc;

/// The next steps.
pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let mut actions = together(view.strays.iter().map(|pod| untrack(pod)).collect());
    let (Some((job, claim)), Some(facts)) = (&view.running, Facts::of(view, now)) else {
        return Plan::of(actions);
    };
    let mode = facts.spec.completion_mode.as_deref().unwrap_or("NonIndexed");
    if !matches!(mode, "NonIndexed" | "Indexed") {
        let message = "Skipped Job sync because completion mode is unknown";
        return Plan::of(vec![Note::warning(job.as_ref(), "UnknownCompletionMode", message).into()]);
    }
    actions.extend(claim.actions_with(job.as_ref(), Some(TRACKING)));
    actions.extend(together(facts.counted().iter().map(|pod| untrack(pod)).collect()));
    if facts.end.is_some() {
        actions.extend(together(facts.active.iter().map(|pod| delete(facts.job, pod)).collect()));
        return Plan::of(actions);
    }
    if job.metadata.deletion_timestamp.is_some() {
        return Plan::of(actions);
    }
    let Moves { make, delete: doomed, again } = facts.manage();
    let part = |pod: &Arc<Pod>| Action::InOrder(vec![untrack(pod), delete(facts.job, pod)]);
    actions.extend(together(doomed.iter().map(part).collect()));
    let create =
        |index: &Option<i32>| Action::Create(facts.make(*index).into(), Some(Box::new(announce(facts.job))));
    if !make.is_empty() {
        actions.push(Action::SlowStart(make.iter().map(create).collect()));
    }
    Plan::of(actions).again_at(again, now).again_at(facts.deadline(), now)
}

fn together(actions: Vec<Action>) -> Vec<Action> {
    if actions.is_empty() { actions } else { vec![Action::Together(actions)] }
}

/// Lets a pod go that needs not be counted any more.
fn untrack(pod: &Pod) -> Action {
    let finalizers = pod.metadata.finalizers.iter().flatten();
    let left: Vec<&String> = finalizers.filter(|finalizer| *finalizer != TRACKING).collect();
    let body = json!({"metadata": {
        "uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version, "finalizers": left,
    }});
    if is_tracked(pod) {
        Patch { target: Target::of(pod), subresource: None, body }.into()
    } else {
        Action::InOrder(Vec::new())
    }
}

impl Facts<'_> {
    /// The pods that the stored status has counted or named, or that it has nothing to tell of.
    fn counted(&self) -> Vec<Arc<Pod>> {
        let named = self.status.uncounted_terminated_pods.as_ref();
        let known = |pod: &Pod| {
            let lists = named.map(|named| named.failed.iter().chain(&named.succeeded).flatten());
            pod.metadata.uid.as_ref().is_some_and(|uid| lists.into_iter().flatten().any(|known| known == uid))
        };
        let done = |pod: &&Arc<Pod>| is_tracked(pod) && (known(pod) || self.tells_nothing(pod));
        self.pods.iter().filter(done).cloned().collect()
    }

    /// Whether a pod's end changes no number.
    fn tells_nothing(&self, pod: &Pod) -> bool {
        if !self.may_go(pod) {
            return false;
        }
        if pods::phase(pod) == "Succeeded" {
            return self.is_indexed() && self.index(pod).is_none_or(|index| self.counted.contains(index));
        }
        !self.counts_as_failure(pod)
    }
}
