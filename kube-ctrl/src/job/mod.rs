//! Runs the pods of each Job until enough have succeeded or too many have failed.
//!
//! Pods carry a tracking finalizer until the Job's status counts them, so none is lost or counted twice whenever the
//! controller stops: the status first lists the terminated pods, then their finalizers are removed, then the counters
//! are updated. A pod whose Job is deleted or finished loses the finalizer immediately. Updates of running pods are
//! batched once a second.

mod count;
mod facts;
mod indexes;
mod make;
mod manage;
mod plan;
mod policy;
mod status;
#[cfg(test)]
mod tests;
mod verdict;

use crate::Result;
use crate::claim::{self, BY_CONTROLLER, Claim};
use crate::metrics::Tally;
use crate::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Look, Plan, Reconcile, Wiring, controller_of};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use verdict::{finished, is_finished};

/// What a pod carries until it is counted.
const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The name of the index of pods that carry it, by the name of their job.
const BY_JOB: &str = "tracked by job";
/// Changes of running pods are gathered for so long.
const BATCH: Duration = Duration::from_secs(1);
/// Who manages a job whose `managedBy` says nothing.
const MANAGER: &str = "kubernetes.io/job-controller";

/// The controller `job-controller`.
#[derive(Debug)]
pub struct JobController {
    informers: Arc<Informers>,
    jobs: Informer<Job>,
    pods: Informer<Pod>,
}

/// The observed state of one Job.
#[derive(Debug)]
pub struct View {
    /// A job that is not over, with its pods.
    running: Option<(Arc<Job>, Claim<Pod>)>,
    /// Pods that nobody will count any more.
    strays: Vec<Arc<Pod>>,
}

fn is_tracked(pod: &Pod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKING)
}

/// The name of the job that tracks a pod, empty if it has none any more.
fn tracker(pod: &Pod) -> Option<String> {
    let owner = controller_of(pod);
    let name = match owner {
        None => String::new(),
        Some(owner) if owner.kind == "Job" && owner.api_version == "batch/v1" => owner.name.clone(),
        Some(_) => return None,
    };
    is_tracked(pod).then_some(name)
}

fn tracked_words(pod: &Pod) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    tracker(pod).map(|job| format!("{namespace}/{job}")).into_iter().collect()
}

impl JobController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_CONTROLLER, claim::controller_words);
        pods.index(BY_JOB, tracked_words);
        Self { informers: informers.clone(), jobs: informers.get(), pods }
    }

    /// Pods that carry the finalizer for a job of that name, though this one does not count them.
    fn strays(&self, key: &Key, running: Option<&Job>) -> Vec<Arc<Pod>> {
        let mut pods = self.pods.by_index(BY_JOB, &key.to_string());
        let uid = running.and_then(|job| job.metadata.uid.as_ref());
        pods.retain(|pod| {
            controller_of(pod.as_ref()).map(|owner| &owner.uid).is_none_or(|of| Some(of) != uid)
        });
        pods
    }
}

/// Whether a change is what a node agent makes while a pod runs, which can wait for the next.
fn can_wait(change: &Change<Pod>) -> bool {
    change.old.as_ref().zip(change.new.as_ref()).is_some_and(|(old, new)| {
        is_tracked(old) == is_tracked(new) && controller_of(old.as_ref()) == controller_of(new.as_ref())
    })
}

/// The jobs that a changed pod concerns; that of a pod which is tracked for none has no name.
fn jobs_of(jobs: &Informer<Job>, change: &Change<Pod>) -> Vec<Key> {
    let mut keys = claim::owners_of(jobs, change);
    let abandoned = change.new.as_ref().filter(|pod| tracker(pod).is_some_and(|job| job.is_empty()));
    keys.extend(abandoned.map(|pod| Key::new(pod.metadata.namespace.clone().unwrap_or_default(), "")));
    keys
}

impl Reconcile for JobController {
    type View = View;

    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Job>();
        let jobs = self.jobs.clone();
        wiring.watch_later::<Pod>(move |change| {
            (if can_wait(change) { BATCH } else { Duration::ZERO }, jobs_of(&jobs, change))
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let job = self.jobs.get(key);
        let manager = job.as_ref().and_then(|job| job.spec.as_ref()?.managed_by.as_deref());
        if manager.is_some_and(|manager| manager != MANAGER) {
            return Ok(None);
        }
        let job = job.filter(|job| job.spec.is_some() && !is_finished(job));
        let strays = self.strays(key, job.as_deref());
        let running = match job {
            None => None,
            Some(job) => {
                let claim = Claim::of(&self.informers, job.as_ref(), &self.pods, |_| true).await?;
                Some((job, claim))
            }
        };
        Ok(Some(View { running, strays }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        status::report(view, outcome, now)
    }

    fn count(&self, view: &View, look: &Look<'_>) -> Vec<Tally> {
        view.running.as_ref().map(|(job, _)| count::count(job, look)).unwrap_or_default()
    }
}
