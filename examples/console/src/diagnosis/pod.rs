//! Diagnoses a pod, in the order in which it starts: scheduling, node, volumes, containers, readiness.

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube_ctrl_informer::Field;

use super::container::Role;
use super::finding::worst;
use super::kind::CLAIM;
use super::object::{Conditions, EventExt, Metadata, PodExt, SpecAndStatus};
use super::text::counted;
use super::{
    Container, Finding, Lookup, Observed, Severity, claim, concern, container_failure, deletion, job, node,
    placement, references, volume,
};

/// The number of pods that are examined for one workload or Service.
pub(super) const MAX_PODS: usize = 4;
/// The reasons of the Events about a step that must succeed before the containers are created.
const SETUP_FAILURES: [&str; 6] = [
    "FailedMount",
    "FailedAttachVolume",
    "FailedMapVolume",
    "FailedCreatePodSandBox",
    "FailedPrepareDynamicResources",
    "NetworkNotReady",
];

pub(super) fn diagnose(pod: &Pod, observed: &Observed) -> Finding {
    // Ephemeral containers are for debugging, and do not affect the pod's phase or readiness.
    let mut containers = Container::all(pod);
    containers.retain(|container| container.role != Role::Ephemeral);

    if pod.phase() == "Succeeded" {
        Finding::ok("the pod has completed")
    } else if pod.phase() == "Failed" {
        diagnose_failed(pod, &containers, observed)
    } else if pod.node_name().is_empty() {
        diagnose_unscheduled(pod, observed)
    } else if pod.is_true("Ready") {
        Finding::healthy("the pod is ready", concern::of_pod(pod, observed))
    } else {
        diagnose_unready(pod, &containers, observed)
    }
}

/// Formats two counts, such as `1 of 2 pods ready`.
pub(super) fn describe_ready(ready: usize, total: usize) -> String {
    format!("{ready} of {} ready", counted(total, "pod"))
}

/// Returns the most severe finding among the first few pods that are not ready.
pub(super) fn worst_of(pods: &[&Pod], observed: &Observed) -> Option<Finding> {
    let mut unready = pods.to_vec();
    unready.retain(|pod| !pod.is_true("Ready") && pod.phase() != "Succeeded");

    // Pods that were evicted or are terminating have been replaced, so they rarely are the cause.
    if unready.iter().any(|pod| pod.is_active()) {
        unready.retain(|pod| pod.is_active());
    }

    let mut findings = Vec::new();
    for pod in unready.into_iter().take(MAX_PODS) {
        let finding =
            if pod.is_deleting() { deletion::diagnose_pod(pod, observed) } else { diagnose(pod, observed) };
        findings.push(finding.about(pod.link()));
    }
    worst(findings)
}

/// Returns an error if the pod's node is gone or not ready.
pub(super) fn node_failure(pod: &Pod, observed: &Observed) -> Option<Finding> {
    let node_name = pod.spec().node_name.as_deref()?;
    match observed.get::<Node>("", node_name) {
        Lookup::Found(node) if !node.is_true("Ready") => Some(node::diagnose(node).about(node.link())),
        Lookup::Missing => Some(Finding::error(format!("the pod's node {node_name:?} does not exist"))),
        Lookup::Found(_) | Lookup::Unknown => None,
    }
}

fn diagnose_failed(pod: &Pod, containers: &[Container<'_>], observed: &Observed) -> Finding {
    let message = pod.status().message.as_deref().unwrap_or_default();

    match pod.status().reason.as_deref().unwrap_or_default() {
        "" => {
            let finding = failing_container(containers, observed)
                .unwrap_or_else(|| Finding::error("the pod has failed"));
            concern::annotate(finding, pod, observed)
        }
        "Evicted" => Finding::error("the pod was evicted").detail(message),
        reason => Finding::error(format!("the pod has failed ({reason})")).detail(message),
    }
}

fn diagnose_unscheduled(pod: &Pod, observed: &Observed) -> Finding {
    if let Some(gate) = pod.spec().scheduling_gates.items().first() {
        return Finding::warning(format!("the pod is held by scheduling gate {:?}", gate.name))
            .remedy("The controller that added the gate removes it.");
    }
    if let Some(finding) = claim_failure(pod, observed) {
        return finding;
    }

    let Some(scheduled) = pod.condition("PodScheduled") else {
        let scheduler = pod.spec().scheduler_name.as_deref().unwrap_or("default-scheduler");
        return Finding::warning(format!("scheduler {scheduler:?} has not placed the pod yet"))
            .remedy("If this lasts, check that a scheduler of that name runs.");
    };

    // The rest of the scheduler's message is about attempts to make room, and repeats the counts.
    let message = scheduled.explanation();
    let end = message.find(" no new claims to deallocate").or_else(|| message.find(" preemption: "));
    Finding::error("the pod cannot be scheduled")
        .detail(&message[..end.unwrap_or(message.len())])
        .with_hint(placement::check(pod, observed))
}

fn diagnose_unready(pod: &Pod, containers: &[Container<'_>], observed: &Observed) -> Finding {
    if let Some(finding) = runtime_failure(pod, containers, observed) {
        return concern::annotate(finding, pod, observed);
    }
    if let Some(finding) = pending_setup(pod, containers, observed) {
        return finding;
    }
    if let Some(finding) = job::lingering_container(pod, observed) {
        return finding;
    }

    for gate in pod.spec().readiness_gates.items() {
        let condition = &gate.condition_type;
        if !pod.is_true(condition) {
            return Finding::warning(format!("the pod waits for readiness gate {condition:?}"))
                .detail(&pod.explain_condition(condition));
        }
    }
    Finding::warning("the pod is not ready").detail(&pod.explain_condition("Ready"))
}

/// Returns a fault of the pod's node, of its volumes or of one of its containers.
fn runtime_failure(pod: &Pod, containers: &[Container<'_>], observed: &Observed) -> Option<Finding> {
    if let Some(finding) = node_failure(pod, observed) {
        return Some(finding);
    }
    // After a restart of the node, the containers' last exits only follow from that restart.
    if let Some(finding) = volume::check_pod(pod, observed) {
        return Some(finding);
    }
    if let Some(finding) = failing_container(containers, observed) {
        return Some(finding);
    }
    containers.iter().find_map(|container| container_failure::check_readiness(container, observed))
}

fn failing_container(containers: &[Container<'_>], observed: &Observed) -> Option<Finding> {
    // A limit of a few bytes explains any failure that follows from it.
    if let Some(mistake) = containers.iter().find_map(container_failure::mistaken_memory_limit) {
        return Some(mistake);
    }
    containers.iter().find_map(|container| container_failure::check(container, observed))
}

/// Finds a claim of the pod that is missing, is being deleted, or cannot be bound.
fn claim_failure(pod: &Pod, observed: &Observed) -> Option<Finding> {
    let mut claims = references::of_volumes(pod.spec());
    claims.retain(|reference| reference.kind == CLAIM);
    if let Some(missing) = references::first_broken(pod, &claims, observed) {
        return Some(missing);
    }

    for name in references::claim_names(pod) {
        let Some(claim) = observed.get::<PersistentVolumeClaim>(pod.namespace(), &name).found() else {
            continue;
        };
        let cause = if claim.is_deleting() {
            Finding::error("it is being deleted")
        } else {
            claim::diagnose(claim, observed)
        };

        if cause.severity == Severity::Error || claim::awaiting_rancher(claim, observed).is_some() {
            return Some(cause.causing(&format!("the pod cannot use claim {name:?}")).about(claim.link()));
        }
    }
    None
}

/// Explains why the next container has not been created yet. Returns `None` if all have been.
fn pending_setup(pod: &Pod, containers: &[Container<'_>], observed: &Observed) -> Option<Finding> {
    let next =
        containers.iter().find(|container| !container.is_running() && container.last_exit().is_none())?;

    // A pull comes after the other steps, so it shows that their earlier failures are over.
    let last_step = observed.events(pod).into_iter().find(|event| {
        SETUP_FAILURES.contains(&event.reason()) || matches!(event.reason(), "Pulling" | "Pulled")
    });

    if let Some(broken) = references::first_broken(pod, &references::of_volumes(pod.spec()), observed) {
        return Some(broken);
    }

    if let Some(event) = last_step {
        if event.reason() == "Pulling" {
            return Some(Finding::warning("the pod waits for an image").detail(event.explanation()));
        }
        if SETUP_FAILURES.contains(&event.reason()) {
            return Some(Finding::error("the pod cannot start").detail(event.explanation()));
        }
    }

    let finding = if awaits_post_start_hook(next, observed) {
        Finding::warning("the pod waits for a postStart hook to finish")
            .remedy("A container counts as running only after its hook has returned.")
    } else {
        Finding::warning("the pod's containers are being created")
    };
    Some(finding)
}

fn awaits_post_start_hook(container: &Container<'_>, observed: &Observed) -> bool {
    let has_hook = container.spec.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some());
    has_hook && container.events(observed).iter().any(|event| event.reason() == "Started")
}
