//! Diagnoses a Job.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::Field;

use super::container::Role;
use super::object::{Condition, Conditions, Metadata, PodExt, SpecAndStatus, count, timestamp};
use super::workload::refusal_event;
use super::{Container, Finding, Observed, Severity, concern, cron_job, log, pod};

/// The time that a pod may take to start before that is worth a warning.
const GRACE_SECONDS: i64 = 60;
/// The time after which a container that outlives another is taken for a sidecar.
const LINGER_SECONDS: i64 = 600;

pub(super) fn diagnose(job: &Job, observed: &Observed) -> Finding {
    // `SuccessCriteriaMet` and `FailureTarget` announce the outcome while the last pods terminate.
    let finding = if job.is_true("Complete") || job.is_true("SuccessCriteriaMet") {
        Finding::healthy("the Job has completed", ignored_failure(job, observed))
    } else if let Some(failed) = job.true_condition("Failed").or_else(|| job.true_condition("FailureTarget"))
    {
        diagnose_failed(job, &failed, observed)
    } else if job.spec().suspend == Some(true) {
        Finding::info("the Job is suspended")
    } else {
        diagnose_unfinished(job, observed)
    };
    cron_job::annotate(finding, job, observed)
}

pub(super) fn has_finished(job: &Job) -> bool {
    job.is_true("Complete") || job.is_true("Failed")
}

pub(super) fn may_hang(job: &Job, observed: &Observed) -> bool {
    !has_finished(job) && !is_new(job, observed)
}

/// Whether the Job's pods may still be starting.
pub(super) fn is_new(job: &Job, observed: &Observed) -> bool {
    observed.age(job.created()).is_some_and(|age| age < GRACE_SECONDS)
}

/// Finds a container that keeps a pod running after another has completed.
pub(super) fn lingering_container(pod: &Pod, observed: &Observed) -> Option<Finding> {
    if pod.spec().restart_policy.as_deref() == Some("Always") {
        return None;
    }

    let mut containers = Container::all(pod);
    containers.retain(|container| container.role == Role::App);
    let completed =
        containers.iter().find(|container| container.terminated().is_some_and(|exit| exit.exit_code == 0))?;
    let running = containers.iter().find(|container| container.is_running())?;

    // Containers may also share the work, and finish one after the other.
    let is_server = !running.spec.ports.items().is_empty()
        || running.spec.readiness_probe.is_some()
        || running.spec.liveness_probe.is_some();
    let completed_at = timestamp(completed.terminated()?.finished_at.as_ref());
    let is_late = observed.age(completed_at).is_some_and(|age| age > LINGER_SECONDS);
    let severity = if is_server || is_late { Severity::Warning } else { Severity::Info };

    let text = format!("{} keeps running after {} has completed", running.title(), completed.title());
    let remedy =
        "If it is a sidecar, move it to initContainers with restartPolicy: Always, so that it is stopped.";
    Some(Finding::new(severity, text).remedy(remedy).about(pod.link()))
}

fn diagnose_failed(job: &Job, failed: &Condition, observed: &Observed) -> Finding {
    let pods = observed.pods_of(job).unwrap_or_default();
    match pod::worst_of(&pods, observed) {
        Some(cause) if cause.severity == Severity::Error => {
            cause.causing(&format!("the Job has failed ({})", failed.reason))
        }
        _ => Finding::error("the Job has failed").detail(failed.explanation()),
    }
}

fn diagnose_unfinished(job: &Job, observed: &Observed) -> Finding {
    let pods = observed.pods_of(job).unwrap_or_default();
    if let Some(cause) = pods.iter().find_map(|pod| lingering_container(pod, observed)) {
        return cause.causing("the Job has not finished");
    }

    let has_pods = count(&job.status().active) > 0;
    let refusal = if has_pods { None } else { refusal_event(job, observed) };
    let cause = refusal.or_else(|| pod::worst_of(&pods, observed));

    let is_running = count(&job.status().ready) > 0;
    match cause {
        Some(cause) if is_running => {
            cause.causing("not all of the Job's pods run").with_severity(Severity::Warning)
        }
        Some(cause) => cause.causing("the Job is not running"),
        None if is_running => Finding::healthy("the Job is running", concern::of_pods(job, observed)),
        None => Finding::info("the Job has no ready pod"),
    }
}

/// Finds a failure in the log of a pod that has succeeded. A script exits with the code of its last command, whatever
/// happened before.
fn ignored_failure(job: &Job, observed: &Observed) -> Option<Finding> {
    let pod = observed.pods_of(job)?.into_iter().find(|pod| pod.phase() == "Succeeded")?;
    Container::all(pod)
        .into_iter()
        .filter(|container| container.role == Role::App)
        .find_map(|container| log::logged_failure(&container, observed))
}
