//! Diagnoses the controllers of pods.

use serde_json::Value;

use super::kind::{JOB, REPLICA_SET};
use super::object::{
    condition, counted, explanation, is_before, is_owned_by, is_true, last_seen, name, namespace,
    selector_string,
};
use super::{Finding, Link, Observed, Severity, pod};
use crate::target::text;

/// A workload's pod counts, which each kind reports in its own fields.
struct Replicas {
    desired: u64,
    existing: u64,
    ready: u64,
    updated: u64,
}

impl Replicas {
    fn of(workload: &Value) -> Self {
        let spec = &workload["spec"];
        let count = |field: &str| workload["status"][field].as_u64().unwrap_or(0);
        let mut replicas = match text(&workload["kind"]) {
            "DaemonSet" => Self {
                desired: count("desiredNumberScheduled"),
                existing: count("currentNumberScheduled"),
                ready: count("numberReady"),
                updated: count("updatedNumberScheduled"),
            },
            _ => Self {
                desired: spec["replicas"].as_u64().unwrap_or(1),
                existing: count("replicas"),
                ready: count("readyReplicas"),
                updated: count("updatedReplicas"),
            },
        };
        let strategy = &spec["updateStrategy"];
        let is_manual =
            strategy["type"] == "OnDelete" || strategy["rollingUpdate"]["partition"].as_u64() > Some(0);
        if is_manual || matches!(text(&workload["kind"]), "ReplicaSet" | "ReplicationController") {
            replicas.updated = replicas.existing;
        }
        replicas
    }
}

pub(super) fn diagnose_replicated(workload: &Value, observed: &Observed) -> Finding {
    let Replicas { desired, existing, ready, updated } = Replicas::of(workload);
    let is_current =
        workload["status"]["observedGeneration"].as_u64() >= workload["metadata"]["generation"].as_u64();
    let effect = match (ready < desired, updated < desired || updated < existing) {
        (true, _) => format!("{ready} of {} ready", counted(desired, "pod")),
        (false, true) => "the rollout has not finished".to_owned(),
        (false, false) if !is_current => {
            return Finding::warning("its controller has not seen the last change yet");
        }
        (false, false) if desired > 0 => {
            return Finding::ok(format!("{ready} of {} ready", counted(desired, "pod")));
        }
        (false, false) if workload["kind"] == "DaemonSet" => {
            return Finding::info("no node matches its node selector, affinity and tolerations");
        }
        (false, false) => return Finding::info("it is scaled to zero"),
    };
    let refusal = || refusal_event(workload, observed).filter(|_| existing < desired);
    let from_pods = pod::worst_of(observed.pods_of(workload).unwrap_or_default(), observed);
    let causes = [replica_failure(workload, observed), from_pods, refusal(), stalled_rollout(workload)];
    match super::finding::worst(causes.into_iter().flatten()) {
        Some(cause) => cause.causing(&effect),
        None => Finding::warning(effect),
    }
}

pub(super) fn diagnose_job(job: &Value, observed: &Observed) -> Finding {
    if is_true(job, "Complete") {
        return Finding::ok("the Job has completed");
    }
    let from_pods = pod::worst_of(observed.pods_of(job).unwrap_or_default(), observed);
    if let Some(failed) = ["Failed", "FailureTarget"].into_iter().find(|it| is_true(job, it)) {
        let failed = condition(job, failed);
        return match from_pods.filter(|it| it.severity == Severity::Error) {
            Some(cause) => cause.causing(&format!("the Job has failed ({})", text(&failed["reason"]))),
            None => Finding::error("the Job has failed").detail(explanation(failed)),
        };
    }
    if job["spec"]["suspend"] == true {
        return Finding::info("the Job is suspended");
    }
    let is_running = job["status"]["ready"].as_u64() > Some(0);
    let refusal = refusal_event(job, observed).filter(|_| job["status"]["active"].as_u64().unwrap_or(0) == 0);
    match refusal.or(from_pods) {
        Some(cause) if is_running => {
            cause.causing("not all of the Job's pods run").with_severity(Severity::Warning)
        }
        Some(cause) => cause.causing("the Job is not running"),
        None => Finding::ok("the Job is running"),
    }
}

pub(super) fn diagnose_cron_job(cron_job: &Value, observed: &Observed) -> Finding {
    if cron_job["spec"]["suspend"] == true {
        return Finding::info("the CronJob is suspended");
    }
    let jobs = observed.list(JOB, namespace(cron_job)).unwrap_or_default().iter();
    let last = jobs
        .filter(|job| is_owned_by(job, cron_job))
        .max_by_key(|job| text(&job["metadata"]["creationTimestamp"]));
    let created = last.map_or("", |job| text(&job["metadata"]["creationTimestamp"]));
    let failure = observed.last_event(cron_job, &["FailedCreate", "UnparseableSchedule", "UnknownTimeZone"]);
    match (failure.filter(|event| is_before(created, last_seen(event))), last) {
        (Some(event), _) => Finding::error("its Job cannot be created").detail(explanation(event)),
        (None, Some(job)) => {
            let finding = diagnose_job(job, observed).about(Link::to(job));
            Finding { text: format!("in its last run, {}", finding.text), ..finding }
        }
        (None, None) => Finding::info("no run is on record"),
    }
}

/// Returns the ReplicaSets of a Deployment.
pub(crate) fn replica_sets<'a>(deployment: &Value, observed: &'a Observed) -> Vec<&'a Value> {
    let labels = selector_string(&deployment["spec"]["selector"]);
    let all = observed.select(REPLICA_SET, namespace(deployment), labels).unwrap_or_default();
    all.iter().filter(|it| is_owned_by(it, deployment)).collect()
}

/// Returns why the API server refuses the pods of a ReplicaSet, or of one of a Deployment's ReplicaSets.
fn replica_failure(workload: &Value, observed: &Observed) -> Option<Finding> {
    let sets = if workload["kind"] == "Deployment" { replica_sets(workload, observed) } else { Vec::new() };
    let failing = sets.into_iter().chain([workload]).find(|it| is_true(it, "ReplicaFailure"))?;
    let finding = refused(explanation(condition(failing, "ReplicaFailure")));
    Some(if name(failing) == name(workload) { finding } else { finding.about(Link::to(failing)) })
}

/// Returns a refusal from the Events of a kind that has no `ReplicaFailure` condition.
fn refusal_event(workload: &Value, observed: &Observed) -> Option<Finding> {
    let event = observed.last_event(workload, &["FailedCreate", "SuccessfulCreate"])?;
    (event["reason"] == "FailedCreate").then(|| refused(explanation(event)))
}

fn refused(message: &str) -> Finding {
    // The prefix names a pod that never existed.
    let message = message.split_once("is forbidden: ").map_or(message, |(_, cause)| cause);
    let finding = Finding::error("new pods are refused").detail(message);
    match message.contains("quota") {
        true => finding.remedy("Raise the ResourceQuota, or set requests and limits that fit it."),
        false => {
            finding.remedy("Change the pod template, or the policy that refuses it. The controller retries.")
        }
    }
}

fn stalled_rollout(workload: &Value) -> Option<Finding> {
    if workload["spec"]["paused"] == true {
        return Some(
            Finding::warning("the Deployment is paused").remedy("Resume it with kubectl rollout resume."),
        );
    }
    let progressing = condition(workload, "Progressing");
    (progressing["status"] == "False")
        .then(|| Finding::warning("it makes no progress").detail(explanation(progressing)))
}
