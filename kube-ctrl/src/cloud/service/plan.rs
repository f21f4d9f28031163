//! Plans the status patches, finalizer changes and Events for a Service's load balancer.

use super::{FINALIZER, LoadBalancerReconcileInput};
use crate::cloud::CloudError;
use crate::cloud::on_nodes::{plan_placement, plan_release, remove_condition};
use crate::runner::{Action, EventToRecord, Patch, Plan, Severity, Target, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerStatus, Service};
use serde_json::{Value, json};
use std::time::Duration;

pub(in crate::cloud) fn event(
    service: &Service,
    severity: Severity,
    reason: &'static str,
    message: &str,
) -> Action {
    EventToRecord { about: reference(service), severity, reason, message: message.to_owned() }.into()
}

fn add_finalizer(service: &Service) -> Action {
    let mut finalizers = other_finalizers(service);
    finalizers.push(FINALIZER.to_owned());
    patch_finalizers(service, &finalizers)
}

fn remove_finalizer(service: &Service) -> Action {
    patch_finalizers(service, &other_finalizers(service))
}

/// Returns a Service's finalizers without the one for load balancer cleanup.
fn other_finalizers(service: &Service) -> Vec<String> {
    let mut finalizers = service.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != FINALIZER);
    finalizers
}

fn patch_finalizers(service: &Service, finalizers: &[String]) -> Action {
    let body = json!({"metadata": {"uid": service.metadata.uid, "finalizers": finalizers}});
    // Patch through the `status` subresource: the controller's RBAC role allows only that, and it accepts
    // finalizer changes.
    Patch { target: Target::of(service), subresource: Some("status"), body }.into()
}

fn set_status(service: &Service, balancer: Value) -> Action {
    let body = json!({"metadata": {"uid": service.metadata.uid}, "status": {"loadBalancer": balancer}});
    Patch { target: Target::of(service), subresource: Some("status"), body }.into()
}

fn clear_status(service: &Service) -> Action {
    // In a merge patch, null removes the field.
    set_status(service, Value::Null)
}

fn failure_event(service: &Service, verb: &str, error: &CloudError) -> Action {
    let message = format!("Error syncing load balancer: failed to {verb} load balancer: {error}");
    event(service, Severity::Warning, "SyncLoadBalancerFailed", &message)
}

fn deleting_event(service: &Service) -> Action {
    event(service, Severity::Normal, "DeletingLoadBalancer", "Deleting load balancer")
}

fn plan_ensured(service: &Service, status: &LoadBalancerStatus, has_nodes: bool, is_update: bool) -> Plan {
    let mut actions = Vec::new();
    if !has_nodes {
        let message = "There are no available nodes for LoadBalancer";
        actions.push(event(service, Severity::Warning, "UnAvailableLoadBalancer", message));
    }

    let current = service.status.as_ref().and_then(|status| status.load_balancer.clone()).unwrap_or_default();
    if current != *status {
        actions.push(set_status(service, json!(status)));
    }

    if is_update {
        let message = "Updated load balancer with new hosts";
        actions.push(event(service, Severity::Normal, "UpdatedLoadBalancer", message));
    } else {
        actions.push(event(service, Severity::Normal, "EnsuredLoadBalancer", "Ensured load balancer"));
    }
    Plan::of(actions)
}

fn plan_yield(service: &Service, manager: &str) -> Plan {
    let message = format!(
        "{manager} has set the address, so the built-in load balancer leaves this Service; to use only one, \
         pass --disable load-balancer"
    );

    let mut actions = Vec::new();
    if let Some(patch) = remove_condition(service) {
        actions.push(patch);
    }
    actions.push(remove_finalizer(service));
    actions.push(event(service, Severity::Warning, "OtherLoadBalancer", &message));
    Plan::of(actions)
}

pub(in crate::cloud) fn plan_service(view: &LoadBalancerReconcileInput, now: Timestamp) -> Plan {
    match view {
        LoadBalancerReconcileInput::OnNodes(service, placement) => plan_placement(service, placement, now),
        LoadBalancerReconcileInput::LeavingNodes(service) => plan_release(service),
        LoadBalancerReconcileInput::Yielded(service, manager) => plan_yield(service, manager),
        LoadBalancerReconcileInput::Unprotected(service) => Plan::of(vec![
            event(service, Severity::Normal, "EnsuringLoadBalancer", "Ensuring load balancer"),
            add_finalizer(service),
        ]),
        LoadBalancerReconcileInput::Balanced { service, answer, has_nodes, is_update, retry } => match answer
        {
            Ok(status) => plan_ensured(service, status, *has_nodes, *is_update),
            Err(error) => plan_ensure_failure(service, error, *is_update, *retry),
        },
        LoadBalancerReconcileInput::Removed { service, answer, retry } => match answer {
            // A load balancer that another controller implements leaves nothing for the provider to delete.
            Ok(()) | Err(CloudError::ImplementedElsewhere) => plan_removed(service),
            Err(error) => {
                let actions = vec![deleting_event(service), failure_event(service, "delete", error)];
                Plan::of(actions).again_after(*retry)
            }
        },
    }
}

/// Reports that the provider has not created or updated a load balancer, and retries after `retry`.
fn plan_ensure_failure(service: &Service, error: &CloudError, is_update: bool, retry: Duration) -> Plan {
    let actions = match error {
        CloudError::ImplementedElsewhere => return Plan::nothing(),
        // The Service must not keep its addresses, even if only the nodes have changed.
        CloudError::Revoked(_) => vec![clear_status(service), failure_event(service, "ensure", error)],
        CloudError::Failed(_) | CloudError::RetryAfter(..) => {
            if is_update {
                let message = format!("Error updating load balancer with new hosts: {error}");
                vec![event(service, Severity::Warning, "UpdateLoadBalancerFailed", &message)]
            } else {
                vec![failure_event(service, "ensure", error)]
            }
        }
    };
    Plan::of(actions).again_after(retry)
}

fn plan_removed(service: &Service) -> Plan {
    // Remove the finalizer last, because the Service may be deleted as soon as the finalizer is gone.
    Plan::of(vec![
        deleting_event(service),
        clear_status(service),
        event(service, Severity::Normal, "DeletedLoadBalancer", "Deleted load balancer"),
        remove_finalizer(service),
    ])
}
