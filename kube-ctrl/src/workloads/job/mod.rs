//! Runs the pods of each Job until enough have succeeded or too many have failed.
//!
//! Pods carry a tracking finalizer until the Job's status counts them, so none is lost or counted twice whenever the
//! controller stops (`tracking`). A pod whose Job is deleted or finished loses the finalizer immediately.
//!
//! A reconcile counts the pods (`sync_context`), checks whether the Job has succeeded or failed (`outcome`), and
//! otherwise creates and deletes pods (`manage`). Updates of running pods are batched once a second.

mod backoff;
pub(crate) mod dry_run;
mod indexes;
mod manage;
mod metrics;
mod new_pod;
mod outcome;
mod plan;
mod pod_state;
mod policy;
mod status;
mod sync_context;
#[cfg(test)]
mod tests;
mod tracking;

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::Pod;
use crate::runner::{
    Change, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring, controller_of,
};
use crate::workloads::claim::{self, BY_CONTROLLER, ClaimedObjects};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tracking::is_tracked;

pub(crate) use new_pod::first_pod;
pub(crate) use outcome::{finished_condition, is_finished};
pub(crate) use tracking::TRACKING_FINALIZER;

/// The name of the index of pods with the tracking finalizer, by the name of their Job.
const BY_JOB: &str = "tracked by job";
/// The Job name under which pods are indexed and enqueued that have the tracking finalizer but no controller.
const NO_JOB: &str = "";
/// The period over which updates of running pods are batched into one reconcile.
const SYNC_BATCH_PERIOD: Duration = Duration::from_secs(1);
/// The default of `spec.managedBy`, which denotes this controller.
const CONTROLLER_NAME: &str = "kubernetes.io/job-controller";

/// The `job-controller`, which runs the pods of Jobs to completion.
#[derive(Debug)]
pub(crate) struct JobController {
    informers: Arc<Informers>,
    jobs: Informer<Job>,
    pods: Informer<Pod>,
    /// One entry for each unfinished Job.
    backoffs: Mutex<HashMap<Key, backoff::JobBackoff>>,
}

/// The observed state of one Job.
#[derive(Debug)]
pub(crate) struct JobReconcileInput {
    /// The Job and its pods, unless the Job is finished or deleted.
    running: Option<RunningJob>,
    /// Pods with the tracking finalizer that no Job will count.
    orphan_pods: Vec<Arc<Pod>>,
}

/// An unfinished Job that this controller manages.
#[derive(Debug)]
struct RunningJob {
    job: Arc<Job>,
    claim: ClaimedObjects<Pod>,
    /// The earliest time at which the failure backoff allows new pods.
    backoff_end: Option<Timestamp>,
}

impl JobController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_CONTROLLER, claim::controller_index_keys);
        pods.index(BY_JOB, tracking_index_keys);
        Self { informers: informers.clone(), jobs: informers.get(), pods, backoffs: Mutex::default() }
    }

    /// Returns the input for a key without a Job to run, and forgets its backoff. The pods of `spared` are no orphans.
    fn observe_only_orphans(&self, key: &Key, spared: Option<&Job>) -> JobReconcileInput {
        let orphan_pods = self.find_orphan_pods(key, spared);
        self.backoffs.lock().remove(key);
        JobReconcileInput { running: None, orphan_pods }
    }

    /// Returns the pods that have the tracking finalizer for this Job name, but do not belong to `job`.
    fn find_orphan_pods(&self, key: &Key, job: Option<&Job>) -> Vec<Arc<Pod>> {
        let job_uid = job.and_then(|job| job.metadata.uid.as_ref());

        // The index is by name, so it also has the pods of a deleted Job that had the same name.
        let mut pods = self.pods.by_index(BY_JOB, &key.to_string());
        pods.retain(|pod| controller_of(pod.as_ref()).is_none_or(|owner| Some(&owner.uid) != job_uid));
        pods
    }
}

impl Reconcile for JobController {
    type View = JobReconcileInput;

    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Job>();

        let jobs = self.jobs.clone();
        wiring.watch_with_delay::<Pod>(move |change| {
            let delay = if can_batch(change) { SYNC_BATCH_PERIOD } else { Duration::ZERO };
            (delay, affected_jobs(&jobs, change))
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<JobReconcileInput>> {
        let Some(job) = self.jobs.get(key) else { return Ok(Some(self.observe_only_orphans(key, None))) };

        // The finalizers of this Job's pods are another controller's concern, even once it has finished.
        if is_managed_externally(&job) {
            return Ok(Some(self.observe_only_orphans(key, Some(job.as_ref()))));
        }
        // A finished Job counts no more pods, so its own are orphans too.
        if job.spec.is_none() || is_finished(&job) {
            return Ok(Some(self.observe_only_orphans(key, None)));
        }

        let orphan_pods = self.find_orphan_pods(key, Some(job.as_ref()));
        let claim = ClaimedObjects::new(&self.informers, job.as_ref(), &self.pods, |_| true).await?;
        let backoff_end = self.backoffs.lock().entry(key.clone()).or_default().update(&job, &claim.owned);
        Ok(Some(JobReconcileInput { running: Some(RunningJob { job, claim, backoff_end }), orphan_pods }))
    }

    fn plan(&self, view: &JobReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &JobReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        status::report(view, outcome, now)
    }

    fn count(&self, view: &JobReconcileInput, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        let Some(RunningJob { job, .. }) = &view.running else { return Vec::new() };
        metrics::sync_metrics(job, summary)
    }
}

fn is_managed_externally(job: &Job) -> bool {
    let manager = job.spec.as_ref().and_then(|spec| spec.managed_by.as_deref());
    manager.is_some_and(|manager| manager != CONTROLLER_NAME)
}

/// Returns the name of the Job that is responsible for a pod's tracking finalizer, which may be [`NO_JOB`].
fn tracking_job_name(pod: &Pod) -> Option<&str> {
    if !is_tracked(pod) {
        return None;
    }
    match controller_of(pod) {
        None => Some(NO_JOB),
        Some(owner) if owner.kind == "Job" && owner.api_version == "batch/v1" => Some(owner.name.as_str()),
        Some(_) => None,
    }
}

fn tracking_index_keys(pod: &Pod) -> Vec<String> {
    let Some(job) = tracking_job_name(pod) else { return Vec::new() };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    vec![format!("{namespace}/{job}")]
}

/// Whether the reconcile after a pod update may be delayed for batching, as for the kubelet's status updates:
/// the update changes neither the tracking finalizer nor the controller ownerReference.
fn can_batch(change: &Change<Pod>) -> bool {
    let (Some(old), Some(new)) = (change.old.as_deref(), change.new.as_deref()) else { return false };
    is_tracked(old) == is_tracked(new) && controller_of(old) == controller_of(new)
}

/// Returns the keys of the Jobs affected by a pod change.
fn affected_jobs(jobs: &Informer<Job>, change: &Change<Pod>) -> Vec<Key> {
    let mut keys = claim::affected_owners(jobs, change);

    // An orphan could never be deleted if no reconcile removed its finalizer.
    if let Some(pod) = &change.new
        && tracking_job_name(pod) == Some(NO_JOB)
    {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        keys.push(Key::new(namespace, NO_JOB));
    }
    keys
}
