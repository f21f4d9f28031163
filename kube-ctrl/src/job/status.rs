//! What the status of a Job says.

use super::facts::Facts;
use super::policy::{Meaning, meaning};
use super::verdict::{Verdict, condition};
use super::{View, is_tracked};
use crate::Result;
use crate::pods::{self, Pod};
use crate::runner::{Action, Note, Plan};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobStatus, UncountedTerminatedPods};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::HashSet;

/// At most so many pods are named in a status.
const MOST: usize = 500;

/// The status update that is due, and the events that go with it.
pub(super) fn report(view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
    let Some(facts) = Facts::of(view, now) else { return Plan::nothing() };
    let mut notes = Vec::new();
    let status = facts.next_status(outcome.is_ok(), &mut notes);
    if Some(&status) == facts.job.status.as_ref() {
        return Plan::nothing();
    }
    let updated = Job { status: Some(status), ..facts.job.clone() };
    let update = Action::UpdateStatus(updated.into());
    Plan::of([update].into_iter().chain(notes.into_iter().map(Action::from)).collect())
}

impl Facts<'_> {
    /// Whether a pod has ended as far as the job is concerned, and nothing needs to remember it.
    pub(super) fn may_go(&self, pod: &Pod) -> bool {
        let kept = || {
            let waiting = self.index(pod).and_then(|index| self.waiting.get(&index));
            waiting.is_some_and(|waiting| waiting.metadata.uid == pod.metadata.uid)
        };
        self.job.metadata.deletion_timestamp.is_some()
            || pods::phase(pod) == "Succeeded"
            || self.end.is_some()
            || (self.has_failed(pod) && !kept())
    }

    /// Whether a pod that goes adds to the failures.
    pub(super) fn counts_as_failure(&self, pod: &Pod) -> bool {
        let cut_off = self.end.as_ref().is_some_and(|end| !end.success);
        (self.has_failed(pod) || cut_off)
            && (!self.is_indexed() || self.index(pod).is_some())
            && meaning(self.spec, pod) != Meaning::Ignored
    }

    fn next_status(&self, done: bool, notes: &mut Vec<Note>) -> JobStatus {
        let mut status = self.status.clone();
        self.tally(&mut status);
        if status.start_time.is_none() && !self.is_suspended() {
            status.start_time = Some(Time(self.now));
        }
        let (active, ready, terminating) = self.after(done);
        status.active = Some(active).filter(|active| *active > 0);
        status.ready = Some(ready);
        status.terminating = Some(terminating);
        let deleting = self.job.metadata.deletion_timestamp.is_some();
        let active = usize::try_from(active).unwrap_or(0);
        match self.end.clone().or_else(|| self.completion(active)).filter(|_| done) {
            Some(verdict) => {
                // The API refuses an end without a start, and the pods of a suspended Job may still end it.
                status.start_time.get_or_insert(Time(self.now));
                self.end(&verdict, &mut status, notes);
            }
            None if done && !deleting => self.note_suspension(&mut status, notes),
            None => {}
        }
        status
    }

    /// The active, ready and terminating pods once the plan has been carried out.
    fn after(&self, done: bool) -> (i32, i32, i32) {
        let size = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let ready =
            |pods: &[std::sync::Arc<Pod>]| size(pods.iter().filter(|pod| pods::is_ready(pod)).count());
        let (active, is_ready) = (size(self.active.len()), ready(&self.active));
        if !done || (self.job.metadata.deletion_timestamp.is_some() && self.end.is_none()) {
            return (active, is_ready, self.terminating);
        }
        if self.end.is_some() {
            return (0, 0, self.terminating + active);
        }
        let moves = self.manage();
        let gone = size(moves.delete.len());
        (active - gone + size(moves.make.len()), is_ready - ready(&moves.delete), self.terminating + gone)
    }

    /// Names the pods that have ended, and counts those named before whose finalizers are gone.
    fn tally(&self, status: &mut JobStatus) {
        let tracked: HashSet<&str> = self
            .pods
            .iter()
            .filter(|pod| is_tracked(pod))
            .filter_map(|pod| pod.metadata.uid.as_deref())
            .collect();
        let mut named = status.uncounted_terminated_pods.take().unwrap_or_default();
        let count = |named: &mut Option<Vec<String>>, counter: &mut Option<i32>| {
            let all = named.take().unwrap_or_default();
            let (left, gone): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|uid| tracked.contains(uid.as_str()));
            *named = Some(left).filter(|left| !left.is_empty());
            let sum = counter.unwrap_or(0) + i32::try_from(gone.len()).unwrap_or(i32::MAX);
            *counter = Some(sum).filter(|sum| *sum > 0);
        };
        count(&mut named.succeeded, &mut status.succeeded);
        count(&mut named.failed, &mut status.failed);
        self.name_ended(&mut named);
        status.uncounted_terminated_pods = Some(named);
        if self.is_indexed() {
            status.succeeded = Some(self.completed.len()).filter(|count| *count > 0);
            status.completed_indexes = Some(self.completed.to_string()).filter(|text| !text.is_empty());
            status.failed_indexes = self.failed_indexes.as_ref().map(ToString::to_string);
        }
    }

    fn name_ended(&self, named: &mut UncountedTerminatedPods) {
        let known: HashSet<String> = named.succeeded.iter().chain(&named.failed).flatten().cloned().collect();
        let room = MOST.saturating_sub(known.len());
        let new = self.pods.iter().filter(|pod| {
            is_tracked(pod)
                && self.may_go(pod)
                && pod.metadata.uid.as_ref().is_some_and(|uid| !known.contains(uid))
        });
        let ended = new.filter(|pod| match pods::phase(pod) {
            "Succeeded" => !self.is_indexed(),
            _ => self.counts_as_failure(pod),
        });
        for pod in ended.take(room) {
            let list = if pods::phase(pod) == "Succeeded" { &mut named.succeeded } else { &mut named.failed };
            list.get_or_insert_default().extend(pod.metadata.uid.clone());
        }
    }

    /// Announces the end, and tells of it once every pod is counted and gone.
    fn end(&self, verdict: &Verdict, status: &mut JobStatus, notes: &mut Vec<Note>) {
        let [announced, over] = verdict.conditions();
        let named = status.uncounted_terminated_pods.as_ref();
        let open = named.is_some_and(|named| named.succeeded.is_some() || named.failed.is_some());
        let conditions = status.conditions.get_or_insert_default();
        if !conditions.iter().any(|known| known.type_ == announced && known.status == "True") {
            conditions.push(verdict.condition(announced, self.now));
        }
        // Who has not been counted yet still carries the finalizer.
        if open
            || status.terminating != Some(0)
            || self.pods.iter().any(|pod| is_tracked(pod) && !self.is_told(pod))
        {
            return;
        }
        conditions.push(verdict.condition(over, self.now));
        if !verdict.success {
            let reason = reason(&verdict.reason);
            notes.push(Note::warning(self.job, reason, verdict.message.clone()));
            return;
        }
        status.completion_time = Some(Time(self.now));
        if self.spec.completions.is_some_and(|wanted| status.succeeded.unwrap_or(0) > wanted) {
            let message = "Too many succeeded pods running after completion count reached";
            notes.push(Note::warning(self.job, "TooManySucceededPods", message));
        }
        notes.push(Note::normal(self.job, "Completed", "Job completed"));
    }

    /// Whether nothing is lost if a pod's finalizer goes after the job is over.
    fn is_told(&self, pod: &Pod) -> bool {
        pods::phase(pod) == "Succeeded" && self.is_indexed()
    }

    fn note_suspension(&self, status: &mut JobStatus, notes: &mut Vec<Note>) {
        let conditions = status.conditions.get_or_insert_default();
        let known = conditions.iter().position(|known| known.type_ == "Suspended");
        let was = known.and_then(|at| conditions.get(at)).is_some_and(|known| known.status == "True");
        if was != self.is_suspended() {
            let (state, reason, message, event) = if self.is_suspended() {
                ("True", "JobSuspended", "Job suspended", "Suspended")
            } else {
                ("False", "JobResumed", "Job resumed", "Resumed")
            };
            known.into_iter().for_each(|at| drop(conditions.remove(at)));
            conditions.push(condition("Suspended", state, reason, message, self.now));
            notes.push(Note::normal(self.job, event, message));
            // A suspended Job has not started, so that its resources and scheduling directives may be changed.
            status.start_time = was.then_some(Time(self.now));
        }
        status.conditions = status.conditions.take().filter(|conditions| !conditions.is_empty());
    }
}

/// The reason of a failure as events carry it.
fn reason(reason: &str) -> &'static str {
    let known = [
        "PodFailurePolicy",
        "BackoffLimitExceeded",
        "DeadlineExceeded",
        "MaxFailedIndexesExceeded",
        "FailedIndexes",
    ];
    known.into_iter().find(|known| *known == reason).unwrap_or("Failed")
}
