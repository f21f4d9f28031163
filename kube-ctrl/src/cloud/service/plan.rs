//! What is written about a load balancer.

use super::{FINALIZER, View};
use crate::cloud::CloudError;
use crate::runner::{Action, Note, Patch, Plan, Severity, Target, reference};
use k8s_openapi::api::core::v1::Service;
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

pub(in crate::cloud) fn steps(view: &View) -> Plan {
    match view {
        View::Unprotected(service) => Plan::of(vec![
            note(service, Severity::Normal, "EnsuringLoadBalancer", "Ensuring load balancer"),
            protect(service, true),
        ]),
        View::Balanced { answer: Err(CloudError::Elsewhere), .. } => Plan::nothing(),
        View::Balanced { service, answer: Err(error), retry, .. } => failed(service, "ensure", error, *retry),
        View::Balanced { service, answer: Ok(status), has_nodes, .. } => {
            let known =
                service.status.as_ref().and_then(|status| status.load_balancer.clone()).unwrap_or_default();
            let mut actions = Vec::new();
            if !has_nodes {
                let message = "There are no available nodes for LoadBalancer";
                actions.push(note(service, Severity::Warning, "UnAvailableLoadBalancer", message));
            }
            if known != *status {
                actions.push(set_status(service, json!(status)));
            }
            actions.push(note(service, Severity::Normal, "EnsuredLoadBalancer", "Ensured load balancer"));
            Plan::of(actions)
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
