//! What is written about a load balancer.

use super::{FINALIZER, View};
use crate::cloud::CloudError;
use crate::runner::{Action, Note, Patch, Plan, Severity, Target, reference};
use k8s_openapi::api::core::v1::{LoadBalancerStatus, Service};
use serde_json::{Value, json};
use std::time::Duration;

fn note(service: &Service, severity: Severity, reason: &'static str, message: &str) -> Action {
    Note { about: reference(service), severity, reason, message: message.to_owned() }.into()
}

/// Adds the finalizer or takes it away.
fn protect(service: &Service, protect: bool) -> Action {
    let mut finalizers = service.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != FINALIZER);
    finalizers.extend(protect.then(|| FINALIZER.to_owned()));
    let body = json!({"metadata": {"uid": service.metadata.uid, "finalizers": finalizers}});
    // The role of this controller allows it to write statuses only, and with them go finalizers.
    Patch { target: Target::of(service), subresource: Some("status"), body }.into()
}

fn set_status(service: &Service, balancer: Value) -> Action {
    let body = json!({"metadata": {"uid": service.metadata.uid}, "status": {"loadBalancer": balancer}});
    Patch { target: Target::of(service), subresource: Some("status"), body }.into()
}

fn failed(service: &Service, what: &str, error: &CloudError, retry: Duration) -> Plan {
    let message = format!("Error syncing load balancer: failed to {what} load balancer: {error}");
    Plan::of(vec![note(service, Severity::Warning, "SyncLoadBalancerFailed", &message)]).again_after(retry)
}

fn deleting(service: &Service) -> Action {
    note(service, Severity::Normal, "DeletingLoadBalancer", "Deleting load balancer")
}

fn balanced(service: &Service, status: &LoadBalancerStatus, is_update: bool) -> impl Iterator<Item = Action> {
    let known = service.status.as_ref().and_then(|status| status.load_balancer.clone()).unwrap_or_default();
    let (reason, message) = match is_update {
        true => ("UpdatedLoadBalancer", "Updated load balancer with new hosts"),
        false => ("EnsuredLoadBalancer", "Ensured load balancer"),
    };
    let written = (known != *status).then(|| set_status(service, json!(status)));
    written.into_iter().chain([note(service, Severity::Normal, reason, message)])
}

pub(in crate::cloud) fn steps(view: &View) -> Plan {
    match view {
        View::Unprotected(service) => Plan::of(vec![
            note(service, Severity::Normal, "EnsuringLoadBalancer", "Ensuring load balancer"),
            protect(service, true),
        ]),
        View::Balanced { answer: Err(CloudError::Elsewhere), .. } => Plan::nothing(),
        View::Balanced { service, answer: Err(error), is_update: true, retry, .. } => {
            let message = format!("Error updating load balancer with new hosts: {error}");
            Plan::of(vec![note(service, Severity::Warning, "UpdateLoadBalancerFailed", &message)])
                .again_after(*retry)
        }
        View::Balanced { service, answer: Err(error), retry, .. } => failed(service, "ensure", error, *retry),
        View::Balanced { service, answer: Ok(status), has_nodes, is_update, .. } => {
            let message = "There are no available nodes for LoadBalancer";
            let empty =
                (!has_nodes).then(|| note(service, Severity::Warning, "UnAvailableLoadBalancer", message));
            Plan::of(empty.into_iter().chain(balanced(service, status, *is_update)).collect())
        }
        View::Removed { service, answer: Err(error), retry } if *error != CloudError::Elsewhere => {
            let mut plan = failed(service, "delete", error, *retry);
            plan.actions.insert(0, deleting(service));
            plan
        }
        // Without its finalizer the service may be gone at once.
        View::Removed { service, .. } => Plan::of(vec![
            deleting(service),
            set_status(service, Value::Null),
            note(service, Severity::Normal, "DeletedLoadBalancer", "Deleted load balancer"),
            protect(service, false),
        ]),
    }
}
