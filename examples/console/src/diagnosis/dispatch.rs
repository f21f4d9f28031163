//! Chooses the diagnosis for an object by its kind.

use super::kind::{CRON_JOB, JOB};
use super::object::{Condition, Metadata, PodExt};
use super::trace::first_broken_link;
use super::{
    Finding, Object, Observed, Route, Severity, TraceOptions, autoscaler, budget, claim, cron_job, deletion,
    dependency, gateway, ingress, job, log, node, pod, service, simulation, volume, workload,
};

/// The conditions that, by convention, are true while a custom resource is healthy.
const POSITIVE_CONDITIONS: [&str; 4] = ["Ready", "Available", "Accepted", "Programmed"];

/// Returns the most important finding about `object`, or `None` if its kind has no notion of health.
pub(super) fn diagnose(object: &Object, observed: &Observed) -> Option<Finding> {
    if object.is_deleting() {
        return Some(deletion::diagnose(object, observed));
    }

    match object {
        Object::Autoscaler(autoscaler) => Some(autoscaler::diagnose(autoscaler, observed)),
        Object::Budget(budget) => Some(budget::diagnose(budget, observed)),
        Object::Claim(claim) => Some(claim::diagnose(claim, observed)),
        Object::CronJob(cron_job) => Some(cron_job::diagnose(cron_job, observed)),
        Object::Job(job) => Some(job::diagnose(job, observed)),
        Object::Node(node) => Some(node::diagnose(node)),
        Object::Pod(pod) => Some(pod::diagnose(pod, observed)),
        Object::Volume(volume) => Some(volume::diagnose(volume, observed)),
        Object::Workload(workload) => Some(workload::diagnose(workload, observed)),
        Object::Ingress(_) | Object::Route(_) | Object::Service(_) => {
            first_broken_link(&trace(object, &TraceOptions::default(), observed))
        }
        Object::Gateway(gateway) => diagnose_conditions(object, &gateway.status.conditions),
        Object::Generic(generic) => diagnose_conditions(object, &generic.conditions),
        _ => None,
    }
}

/// Like [`diagnose`], for a row of a list.
///
/// A failed pod or Job is only worth a note once its Job or CronJob has recovered. This agrees with a namespace's
/// report, which judges a failed run by its owner.
pub(crate) fn diagnose_listed(object: &Object, observed: &Observed) -> Option<Finding> {
    let finding = diagnose(object, observed)?;
    let has_finished = match object {
        Object::Pod(pod) => pod.has_finished(),
        Object::Job(job) => job::has_finished(job),
        _ => false,
    };
    if !has_finished || finding.severity < Severity::Warning || object.is_deleting() {
        return Some(finding);
    }

    let job = observed.owner(object, JOB);
    let cron_job = observed.owner(job.unwrap_or(object), CRON_JOB);
    if let Some(owner) = cron_job.or(job)
        && let Some(current) = diagnose(owner, observed)
        && current.severity < Severity::Warning
    {
        return Some(Finding::info(format!("{}, but {}", finding.text, current.text)));
    }
    Some(finding)
}

/// Like [`diagnose`], but judges the given routes, quotes the log that shows the fault, and says what is simulated.
pub(crate) fn explain(object: &Object, routes: &[Route], observed: &Observed) -> Option<Finding> {
    let finding = match first_broken_link(routes) {
        Some(finding) if !object.is_deleting() => finding,
        _ => diagnose(object, observed)?,
    };

    let finding = log::quote(finding, observed);
    let finding = dependency::annotate_service_link(finding, observed);
    Some(simulation::annotate(finding, object, observed))
}

/// Follows each route of a Service, Ingress, HTTPRoute or GRPCRoute to its pods. Other kinds have no routes.
pub(crate) fn trace(object: &Object, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    match object {
        Object::Service(service) => service::trace(service, options, observed),
        Object::Ingress(ingress) => ingress::trace(ingress, options, observed),
        Object::Route(route) => gateway::trace(route, options, observed),
        _ => Vec::new(),
    }
}

/// Whether a dependent may have a fault that the diagnosis of its owner skips.
pub(crate) fn needs_own_diagnosis(object: &Object, observed: &Observed) -> bool {
    deletion::is_overdue(object, observed)
        || matches!(object, Object::Job(job) if job::may_hang(job, observed))
}

fn diagnose_conditions(object: &Object, conditions: &[Condition]) -> Option<Finding> {
    // The first condition that is not true decides, or else the first one.
    let condition = conditions
        .iter()
        .filter(|condition| POSITIVE_CONDITIONS.contains(&condition.type_.as_str()))
        .min_by_key(|condition| condition.is_true())?;
    let state = condition.type_.to_lowercase();

    let finding = if !condition.is_true() {
        Finding::error(format!("it is not {state}")).detail(condition.explanation())
    } else if condition.is_stale(object.metadata().generation) {
        workload::unobserved().remedy("If this lasts, check that its controller runs.")
    } else {
        Finding::ok(format!("it is {state}"))
    };
    Some(finding)
}
