//! Runs the comparisons that explain a failing container, or cast doubt on a ready one.

use k8s_openapi::api::core::v1::Pod;

use super::finding::worst;
use super::object::{Conditions, Metadata, PodExt, SelectsPods};
use super::pod::MAX_PODS;
use super::{
    Container, Finding, Observed, Severity, api_access, configuration, container_failure, dependency, dns,
    image, log, mounts, variables,
};

/// Returns what is wrong with a pod although it is ready.
pub(super) fn of_pod(pod: &Pod, observed: &Observed) -> Option<Finding> {
    let containers = Container::all(pod);
    let running: Vec<&Container<'_>> = containers.iter().filter(|container| container.is_running()).collect();

    // Of equally severe findings, the first one is reported.
    let mut findings: Vec<Finding> = containers.iter().filter_map(mistaken_memory).collect();
    findings.extend(running.iter().filter_map(|container| compare(container, observed)));
    let of_whole_pod = [pending_resize(pod), configuration::unmounted_claim(pod), dns::check(pod, observed)];
    findings.extend(of_whole_pod.into_iter().flatten());
    findings.extend(
        running.iter().filter_map(|container| container_failure::check_restarts(container, observed)),
    );

    let finding = worst(findings);
    if finding.as_ref().is_some_and(|finding| finding.severity >= Severity::Warning) {
        return finding;
    }

    // A failure in the log is only a guess, so it is not added to a warning.
    let logged = running.iter().find_map(|container| log::logged_failure(container, observed));
    match finding {
        Some(finding) => Some(finding.with_hint(logged)),
        None => logged,
    }
}

/// Returns the most severe concern among the pods of a workload or Job that have the most restarts.
pub(super) fn of_pods(owner: &dyn SelectsPods, observed: &Observed) -> Option<Finding> {
    let Some(mut pods) = observed.pods_of(owner) else { return Some(Finding::unreadable("its pods")) };
    pods.retain(|pod| pod.is_active());
    pods.sort_by_cached_key(|pod| Container::all(pod).iter().map(Container::restarts).max());

    let mut findings = Vec::new();
    for pod in pods.into_iter().rev().take(MAX_PODS) {
        if let Some(finding) = of_pod(pod, observed) {
            findings.push(finding.about(pod.link()));
        }
    }
    worst(findings)
}

/// Adds a likely cause to a finding about a program that fails or is not ready.
pub(super) fn annotate(finding: Finding, pod: &Pod, observed: &Observed) -> Finding {
    let containers = Container::all(pod);
    let Some(container) = containers.iter().find(|container| is_about(&finding, container)) else {
        return finding;
    };

    let hint = likely_cause(&finding, container, observed);
    finding.with_hint(hint)
}

fn is_about(finding: &Finding, container: &Container<'_>) -> bool {
    if let Some(log) = &finding.log {
        return log.container == container.name();
    }

    // A finding about a container that could not start points to no log.
    let has_start_error =
        container.last_exit().is_some_and(|exit| exit.reason.as_deref() == Some("StartError"));
    finding.object.is_none() && has_start_error
}

fn likely_cause(finding: &Finding, container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    if let Some(cause) = compare(container, observed) {
        return Some(cause);
    }
    if finding.is_about_probe
        && let Some(cause) = container_failure::undeclared_probe_port(container)
    {
        return Some(cause);
    }
    if let Some(cause) = dependency::unready_service(container, observed) {
        return Some(cause);
    }
    dns::blocked(container.pod, observed)
}

/// Returns the most severe difference between what a container asks for and what it gets.
fn compare(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let findings = [
        dependency::check(container, observed),
        api_access::check(container, observed),
        mounts::check(container, observed),
        variables::unexpanded(container),
        variables::redefined(container),
        image::moved_tag(container, observed),
        configuration::check(container, observed),
    ];
    worst(findings.into_iter().flatten())
}

/// Returns a mistaken unit as a warning, since the pod is ready in spite of it.
fn mistaken_memory(container: &Container<'_>) -> Option<Finding> {
    let mistake = container_failure::mistaken_memory_limit(container)
        .or_else(|| container_failure::mistaken_memory_request(container))?;
    Some(mistake.with_severity(Severity::Warning))
}

fn pending_resize(pod: &Pod) -> Option<Finding> {
    let pending = pod.true_condition("PodResizePending")?;
    Some(Finding::warning("it runs with other resources than it asks for").detail(pending.explanation()))
}
