//! What is so about a job and its pods, as far as it has happened.

use super::indexes::Indexes;
use super::policy::{Meaning, meaning};
use super::verdict::Verdict;
use super::{View, is_tracked};
use crate::pods::{self, Pod};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The annotation and the label with a pod's index.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
pub(super) const IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// A job and its pods.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    pub(super) status: JobStatus,
    pub(super) pods: Vec<Arc<Pod>>,
    pub(super) active: Vec<Arc<Pod>>,
    pub(super) terminating: i32,
    /// Successes and failures, with those that the status does not count yet.
    pub(super) succeeded: i32,
    pub(super) failed: i32,
    /// The indexes whose success the status knows.
    pub(super) counted: Indexes,
    /// The same, with those that it does not know yet.
    pub(super) completed: Indexes,
    /// The indexes that have failed for good, where those are told apart.
    pub(super) failed_indexes: Option<Indexes>,
    /// By index, the last failed pod of those that nothing has taken the place of: it remembers how often the index has failed.
    pub(super) waiting: BTreeMap<i32, Arc<Pod>>,
    /// Why the job has to end now, whatever still runs.
    pub(super) end: Option<Verdict>,
    pub(super) now: Timestamp,
}

/// A number from an annotation.
pub(super) fn annotation(pod: &Pod, name: &str) -> Option<i32> {
    let value = pod.metadata.annotations.as_ref()?.get(name)?;
    value.parse().ok().filter(|number| *number >= 0)
}

/// How often an index had failed before this pod of it.
fn failures_before(pod: &Pod) -> i32 {
    annotation(pod, FAILURES).unwrap_or(0)
}

/// How often it had failed at all, whether or not that counted.
pub(super) fn tries_before(pod: &Pod) -> i32 {
    failures_before(pod).saturating_add(annotation(pod, IGNORED).unwrap_or(0))
}

/// When a pod ended, as well as can be told.
pub(super) fn ended_at(pod: &Pod) -> Option<Timestamp> {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let ends: Option<Vec<Timestamp>> = containers
        .map(|container| Some(container.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref()?.0))
        .collect();
    let unready = pods::condition(pod, "Ready").filter(|ready| ready.status == "False");
    let deleted = pod.metadata.deletion_timestamp.as_ref().map(|time| {
        let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds.unwrap_or(0));
        time.0.checked_sub(grace).unwrap_or(time.0)
    });
    ends.and_then(|ends| ends.into_iter().max())
        .or_else(|| unready.and_then(|ready| ready.last_transition_time.as_ref()).map(|time| time.0))
        .or(deleted)
        .or_else(|| pod.metadata.creation_timestamp.as_ref().map(|time| time.0))
}

impl<'a> Facts<'a> {
    pub(super) fn of(view: &'a View, now: Timestamp) -> Option<Self> {
        let (job, claim) = view.running.as_ref()?;
        let spec = job.spec.as_ref()?;
        let (status, members) = (job.status.clone().unwrap_or_default(), claim.members());
        let active = members.iter().filter(|pod| pods::is_active(pod)).cloned().collect();
        let going = members.iter().filter(|pod| pods::is_terminating(pod) && !pods::is_terminal(pod)).count();
        let completions = spec.completions.unwrap_or(0);
        let counted = Indexes::parse(status.completed_indexes.as_deref().unwrap_or_default(), completions);
        let mut facts = Self {
            job,
            spec,
            pods: members,
            active,
            terminating: i32::try_from(going).unwrap_or(i32::MAX),
            succeeded: 0,
            failed: 0,
            completed: counted.clone(),
            counted,
            failed_indexes: None,
            waiting: BTreeMap::new(),
            end: None,
            status,
            now,
        };
        facts.count();
        facts.end = facts.verdict();
        Some(facts)
    }

    fn count(&mut self) {
        let uncounted = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        self.failed = self.status.failed.unwrap_or(0)
            + self.ended(uncounted.failed, |pod| {
                self.has_failed(pod) && meaning(self.spec, pod) != Meaning::Ignored
            });
        if !self.is_indexed() {
            let successes = self.ended(uncounted.succeeded, |pod| pods::phase(pod) == "Succeeded");
            self.succeeded = self.status.succeeded.unwrap_or(0) + successes;
            return;
        }
        let succeeded = self.pods.iter().filter(|pod| self.counts(pod) && pods::phase(pod) == "Succeeded");
        self.completed = self.counted.with(succeeded.filter_map(|pod| self.index(pod)));
        self.succeeded = self.completed.len();
        if let Some(limit) = self.spec.backoff_limit_per_index {
            let known = self.status.failed_indexes.as_deref().unwrap_or_default();
            let lost = self.pods.iter().filter(|pod| self.counts(pod) && self.fails_index(pod, limit));
            let known = Indexes::parse(known, self.completions());
            self.failed_indexes = Some(known.with(lost.filter_map(|pod| self.index(pod))));
            self.waiting = self.last_failures();
        }
    }

    /// How many pods the status names, and how many more have ended so.
    fn ended(&self, named: Option<Vec<String>>, so: impl Fn(&Pod) -> bool) -> i32 {
        let named: HashSet<String> = named.into_iter().flatten().collect();
        let fresh = |pod: &Pod| pod.metadata.uid.as_ref().is_some_and(|uid| !named.contains(uid));
        let more = self.pods.iter().filter(|pod| fresh(pod) && self.counts(pod) && so(pod)).count();
        i32::try_from(more + named.len()).unwrap_or(i32::MAX)
    }

    pub(super) fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or(0)
    }

    pub(super) fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    /// Whether a pod is only replaced once it has ended, and not when its deletion begins.
    pub(super) fn replaces_late(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed")
            || self.spec.pod_failure_policy.is_some()
    }

    /// The index of a pod; none if it is not one that the job has.
    pub(super) fn index(&self, pod: &Pod) -> Option<i32> {
        annotation(pod, INDEX).filter(|index| *index < self.completions())
    }

    /// Whether a pod's end is still to be counted.
    fn counts(&self, pod: &Pod) -> bool {
        is_tracked(pod) && (!self.is_indexed() || self.index(pod).is_some())
    }

    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        let phase = pods::phase(pod);
        phase == "Failed" || (!self.replaces_late() && pods::is_terminating(pod) && phase != "Succeeded")
    }

    fn fails_index(&self, pod: &Pod, limit: i32) -> bool {
        self.has_failed(pod)
            && match meaning(self.spec, pod) {
                Meaning::Ignored => false,
                Meaning::FailsIndex => true,
                _ => failures_before(pod) >= limit,
            }
    }

    fn last_failures(&self) -> BTreeMap<i32, Arc<Pod>> {
        let running: HashSet<i32> = self.active.iter().filter_map(|pod| self.index(pod)).collect();
        let over = |index: i32| {
            self.completed.contains(index)
                || running.contains(&index)
                || self.failed_indexes.as_ref().is_some_and(|failed| failed.contains(index))
        };
        let mut last: BTreeMap<i32, Arc<Pod>> = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| self.counts(pod) && self.has_failed(pod)) {
            let Some(index) = self.index(pod).filter(|index| !over(*index)) else { continue };
            let rank = |pod: &Pod| (tries_before(pod), ended_at(pod));
            if last.get(&index).is_none_or(|known| rank(known) <= rank(pod)) {
                last.insert(index, pod.clone());
            }
        }
        last
    }
}
