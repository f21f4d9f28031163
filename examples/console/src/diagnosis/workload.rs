//! Diagnoses a Deployment, StatefulSet, DaemonSet, ReplicaSet or ReplicationController.

use super::finding::worst;
use super::kind::{DAEMON_SET, DEPLOYMENT};
use super::object::{Conditions, EventExt, Metadata, Workload};
use super::{
    Finding, Observed, Severity, autoscaler, concern, daemon_set, eviction, governing_service, image, pod,
    template,
};

/// Parts of the messages with which the scheduler, the attach controller and the kubelet refuse a volume that another
/// pod holds.
const VOLUME_IN_USE: [&str; 3] = ["ReadWriteOncePod", "Multi-Attach", "already mounted"];

pub(super) fn diagnose(workload: &Workload, observed: &Observed) -> Finding {
    let replicas = workload.replicas;
    let state = pod::describe_ready(replicas.ready, replicas.desired);

    if replicas.ready < replicas.desired {
        explain(&state, workload, observed)
    } else if is_rolling_out(workload) {
        explain("the rollout has not finished", workload, observed)
    } else if !workload.is_observed() {
        unobserved()
    } else if replicas.desired > 0 {
        Finding::healthy(&state, worst_concern(workload, observed))
    } else if workload.kind == DAEMON_SET {
        Finding::info("no node matches its node selector, affinity and tolerations")
            .with_hint(daemon_set::excluded_node(workload, observed))
    } else {
        Finding::info("it is scaled to zero")
    }
}

/// Returns why the API server refuses new pods, from the Events of a kind that has no `ReplicaFailure` condition.
pub(super) fn refusal_event(owner: &dyn Metadata, observed: &Observed) -> Option<Finding> {
    // A later success shows that the refusal is over.
    let event = observed.last_event(owner, &["FailedCreate", "SuccessfulCreate"])?;
    if event.reason() != "FailedCreate" {
        return None;
    }
    Some(refused(event.explanation()))
}

/// Returns the finding for an object whose status describes an earlier generation.
pub(super) fn unobserved() -> Finding {
    Finding::warning("its controller has not seen the last change yet")
        .remedy("If this lasts, check that the controller manager runs, with this controller enabled.")
}

fn is_rolling_out(workload: &Workload) -> bool {
    // Pods that the controller leaves on an old template on purpose count as updated.
    let replicas = workload.replicas;
    let is_manual = workload.updates_on_delete || workload.partition > 0;
    let updated = if is_manual { replicas.existing } else { replicas.updated };
    updated < replicas.desired || updated < replicas.existing
}

/// Explains `effect`, which says that pods are not ready or not updated.
fn explain(effect: &str, workload: &Workload, observed: &Observed) -> Finding {
    if let Some(cause) = worst_cause(workload, observed) {
        // Only a program that has started can miss the DNS names of its peers.
        let naming = if cause.log.is_some() { governing_service::check(workload, observed) } else { None };
        return cause.causing(effect).with_hint(naming.filter(|naming| naming.severity > Severity::Ok));
    }

    if !workload.is_observed() {
        unobserved().causing(effect)
    } else if observed.pods_of(workload).is_none() {
        Finding::warning(format!("{effect}, and its pods cannot be read"))
    } else {
        Finding::warning(effect)
    }
}

fn worst_cause(workload: &Workload, observed: &Observed) -> Option<Finding> {
    let pods = observed.pods_of(workload).unwrap_or_default();
    let lacks_pods = workload.replicas.existing < workload.replicas.desired;

    // Of equally severe causes, the first one is reported.
    let causes = [
        replica_failure(workload, observed),
        template::stuck_pod(workload, observed),
        eviction::recent(workload, observed).filter(|evictions| evictions.severity >= Severity::Warning),
        pod::worst_of(&pods, observed).map(|cause| suggest_recreate(workload, cause)),
        if lacks_pods { refusal_event(workload, observed) } else { None },
        stalled_rollout(workload),
    ];
    worst(causes.into_iter().flatten())
}

/// Returns what is wrong with a workload although all its pods are ready.
fn worst_concern(workload: &Workload, observed: &Observed) -> Option<Finding> {
    let findings = [
        template::check(workload, observed),
        governing_service::check(workload, observed),
        daemon_set::excluded_node(workload, observed),
        image::mixed_builds(workload, observed),
        eviction::recent(workload, observed),
        autoscaler::of_workload(workload, observed),
        concern::of_pods(workload, observed),
    ];
    worst(findings.into_iter().flatten())
}

/// Returns why the API server refuses the pods of a ReplicaSet, or of one of a Deployment's ReplicaSets.
fn replica_failure(workload: &Workload, observed: &Observed) -> Option<Finding> {
    if workload.kind == DEPLOYMENT {
        for set in observed.replica_sets_of(workload) {
            if let Some(failure) = set.true_condition("ReplicaFailure") {
                return Some(refused(failure.explanation()).about(set.link()));
            }
        }
    }

    let failure = workload.true_condition("ReplicaFailure")?;
    Some(refused(failure.explanation()))
}

/// Explains the message with which the API server has refused a pod.
fn refused(message: &str) -> Finding {
    // The prefix names a pod that never existed.
    let message = message.split_once("is forbidden: ").map_or(message, |(_prefix, cause)| cause);

    let remedy = if message.contains("quota") {
        "Raise the ResourceQuota, or set requests and limits that fit it."
    } else {
        "Change the pod template, or the policy that refuses it. The controller retries."
    };
    Finding::error("new pods are refused").detail(message).remedy(remedy)
}

/// Replaces the remedy if a new pod waits for a volume that an old pod holds. A rolling update keeps the old pod until
/// the new one is ready, so they cannot hand over a volume.
fn suggest_recreate(workload: &Workload, cause: Finding) -> Finding {
    let is_in_use = VOLUME_IN_USE.iter().any(|phrase| cause.text.contains(phrase));
    if !is_in_use || workload.kind != DEPLOYMENT || workload.replicas.ready == 0 {
        return cause;
    }
    cause.remedy(
        "Another of its pods holds the volume. Use one replica and the strategy Recreate, or a StatefulSet.",
    )
}

fn stalled_rollout(workload: &Workload) -> Option<Finding> {
    if workload.is_paused {
        let remedy = "Resume it with kubectl rollout resume.";
        return Some(Finding::warning("the Deployment is paused").remedy(remedy));
    }

    let progressing = workload.condition("Progressing")?;
    if !progressing.is_false() {
        return None;
    }
    Some(Finding::warning("it makes no progress").detail(progressing.explanation()))
}
