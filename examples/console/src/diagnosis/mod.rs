//! Explains why an object is not healthy, and why a Service or route does not answer.
//!
//! Each diagnosis is a pure function of the object and of an [`Observed`], which holds the related objects. It
//! reports an object as missing only if the API server said so, never because it could not be read.

mod address;
mod api_access;
mod autoscaler;
mod budget;
pub(crate) mod certificate;
mod claim;
mod concern;
mod configuration;
mod container;
mod cron_job;
mod daemon_set;
mod deletion;
mod dependency;
mod dns;
mod eviction;
mod finding;
mod gateway;
mod governing_service;
mod image;
pub(crate) mod ingress;
mod job;
pub(crate) mod kind;
mod listener;
mod log;
mod mounts;
mod node;
pub(crate) mod object;
mod observed;
mod placement;
mod pod;
mod policy;
pub(crate) mod probe;
pub(crate) mod references;
pub(crate) mod request;
pub(crate) mod secret;
mod selector;
mod service;
mod shadowing;
mod simulation;
mod static_volume;
mod template;
mod tls;
mod trace;
mod variables;
pub(crate) mod workload;

#[cfg(test)]
mod tests;

use serde_json::Value;

pub(crate) use container::{Container, describe_exit};
pub use finding::Severity;
pub(crate) use finding::{Finding, Link};
pub(crate) use log::{event_message, printable};
pub(crate) use observed::{LogQuery, Lookup, Observed, Page, ProbeQuery, Query};
pub(crate) use trace::{Route, TraceOptions, first_broken_link};

use crate::target::{items, text};

/// Returns the most important finding about `object`, or `None` if its kind has no notion of health.
pub(crate) fn diagnose(object: &Value, observed: &Observed) -> Option<Finding> {
    if let Some(finding) = deletion::diagnose(object, observed) {
        return Some(finding);
    }
    match object::group_kind(object) {
        ("", "Pod") => Some(pod::diagnose(object, observed)),
        ("", "Node") => Some(node::diagnose(object)),
        ("", "PersistentVolumeClaim") => Some(claim::diagnose(object, observed)),
        ("", "ReplicationController")
        | ("apps", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet") => {
            Some(workload::diagnose_replicated(object, observed))
        }
        ("autoscaling", "HorizontalPodAutoscaler") => Some(autoscaler::diagnose(object, observed)),
        ("batch", "Job") => Some(job::diagnose(object, observed)),
        ("batch", "CronJob") => Some(cron_job::diagnose(object, observed)),
        ("policy", "PodDisruptionBudget") => Some(budget::diagnose(object, observed)),
        _ => first_broken_link(&trace(object, &TraceOptions::default(), observed))
            .or_else(|| diagnose_conditions(object)),
    }
}

/// Like [`diagnose`], for a list. A namespace's report judges a failed run by its Job or CronJob, and so does this.
pub(crate) fn diagnose_listed(object: &Value, observed: &Observed) -> Option<Finding> {
    let finding = diagnose(object, observed)?;
    let has_finished = object::has_finished(object) || job::has_finished(object);
    if !has_finished || finding.severity < Severity::Warning || object::is_deleting(object) {
        return Some(finding);
    }

    let job = object::owner(object, kind::JOB, observed);
    let owner = object::owner(job.unwrap_or(object), kind::CRON_JOB, observed).or(job);
    Some(match owner.and_then(|it| diagnose(it, observed)).filter(|it| it.severity < Severity::Warning) {
        Some(current) => Finding::info(format!("{}, but {}", finding.text, current.text)),
        None => finding,
    })
}

/// Like [`diagnose`], but judges the given routes, quotes the log that shows the fault, and says what is simulated.
pub(crate) fn explain(object: &Value, routes: &[Route], observed: &Observed) -> Option<Finding> {
    let from_routes = first_broken_link(routes).filter(|_| !object::is_deleting(object));
    let finding = from_routes.or_else(|| diagnose(object, observed))?;
    let quoted = log::quote(finding, observed);
    let finding = dependency::service_link(&quoted, observed).unwrap_or(quoted);
    Some(simulation::qualify(finding, object, observed))
}

/// Follows each route of a Service, Ingress or HTTPRoute to its pods. Other kinds have no routes.
pub(crate) fn trace(object: &Value, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    match object::group_kind(object) {
        ("", "Service") => service::trace(object, options, observed),
        ("networking.k8s.io", "Ingress") => ingress::trace(object, options, observed),
        ("gateway.networking.k8s.io", "HTTPRoute" | "GRPCRoute") => gateway::trace(object, options, observed),
        _ => Vec::new(),
    }
}

/// Whether a dependent may have a fault that the diagnosis of its owner skips.
pub(crate) fn needs_own_diagnosis(object: &Value, observed: &Observed) -> bool {
    deletion::is_overdue(object, observed) || (object["kind"] == "Job" && job::may_hang(object, observed))
}

/// Reads the conditions that custom resources use by convention.
fn diagnose_conditions(object: &Value) -> Option<Finding> {
    let is_positive =
        |it: &&Value| matches!(text(&it["type"]), "Ready" | "Available" | "Accepted" | "Programmed");
    let conditions = items(&object["status"]["conditions"]).iter().filter(is_positive);
    let worst = conditions.min_by_key(|it| it["status"] == "True")?;
    let state = text(&worst["type"]).to_lowercase();
    Some(match worst["status"] == "True" {
        true if object::is_stale(object, worst) => {
            workload::unobserved().remedy("If this lasts, check that its controller runs.")
        }
        true => Finding::ok(format!("it is {state}")),
        false => Finding::error(format!("it is not {state}")).detail(object::explanation(worst)),
    })
}
