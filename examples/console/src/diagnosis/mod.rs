//! Explains why an object is not healthy, and why a Service or route does not answer.
//!
//! Each diagnosis is a pure function of the object and of an [`Observed`], which holds the related objects. It
//! reports an object as missing only if the API server said so, never because it could not be read.

mod claim;
mod container;
mod deletion;
mod finding;
pub(crate) mod ingress;
pub(crate) mod kind;
mod node;
pub(crate) mod object;
mod observed;
mod pod;
mod policy;
pub(crate) mod references;
mod service;
mod trace;
pub(crate) mod workload;

#[cfg(test)]
mod tests;

use serde_json::Value;

pub(crate) use container::{Container, describe_exit};
pub(crate) use finding::{Finding, Link, Severity};
pub(crate) use observed::{Lookup, Observed, Query};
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
        ("batch", "Job") => Some(workload::diagnose_job(object, observed)),
        ("batch", "CronJob") => Some(workload::diagnose_cron_job(object, observed)),
        _ => first_broken_link(&trace(object, &TraceOptions::default(), observed))
            .or_else(|| diagnose_conditions(object)),
    }
}

/// Follows each route of a Service, Ingress or HTTPRoute to its pods. Other kinds have no routes.
pub(crate) fn trace(object: &Value, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    match object::group_kind(object) {
        ("", "Service") => service::trace(object, options, observed),
        ("networking.k8s.io", "Ingress") => ingress::trace(object, options, observed),
        ("gateway.networking.k8s.io", "HTTPRoute" | "GRPCRoute") => {
            ingress::trace_gateway_route(object, options, observed)
        }
        _ => Vec::new(),
    }
}

/// Reads the conditions that custom resources use by convention.
fn diagnose_conditions(object: &Value) -> Option<Finding> {
    let is_positive =
        |it: &&Value| matches!(text(&it["type"]), "Ready" | "Available" | "Accepted" | "Programmed");
    let conditions = items(&object["status"]["conditions"]).iter().filter(is_positive);
    let worst = conditions.min_by_key(|it| it["status"] == "True")?;
    let state = text(&worst["type"]).to_lowercase();
    Some(match worst["status"] == "True" {
        true => Finding::ok(format!("it is {state}")),
        false => Finding::error(format!("it is not {state}")).detail(object::explanation(worst)),
    })
}
