//! Plans the status and Events of a load balancer on nodes.

use super::placement::{Placement, current_ingress};
use crate::cloud::service::event;
use crate::objects::services::{ON_NODES_CONDITION, is_on_nodes};
use crate::runner::{Action, Patch, Plan, Severity, Target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;

pub(in crate::cloud) fn plan_placement(service: &Service, placement: &Placement, now: Timestamp) -> Plan {
    let status = if placement.ingress.is_empty() { "False" } else { "True" };
    let (severity, reason, message) = match &placement.problem {
        Some(problem) => (Severity::Warning, "SyncLoadBalancerFailed", problem.as_str()),
        None if placement.ingress.is_empty() => {
            (Severity::Normal, "NoLocalEndpoints", "No node has a ready endpoint")
        }
        None => (Severity::Normal, "EnsuredLoadBalancer", "Ensured load balancer"),
    };

    let previous = conditions(service).find(|old| old.type_ == ON_NODES_CONDITION && old.status == status);
    if previous.is_some_and(|old| old.message == message) && current_ingress(service) == placement.ingress {
        return Plan::nothing();
    }

    let condition = Condition {
        type_: ON_NODES_CONDITION.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: previous.map_or(Time(now), |old| old.last_transition_time.clone()),
        observed_generation: None,
    };
    Plan::of(vec![
        set_status(service, &placement.ingress, Some(&condition)),
        event(service, severity, reason, message),
    ])
}

pub(in crate::cloud) fn plan_release(service: &Service) -> Plan {
    Plan::of(vec![set_status(service, &[], None)])
}

/// Marks the addresses as no longer those of nodes, and keeps them.
pub(in crate::cloud) fn remove_condition(service: &Service) -> Option<Action> {
    if !is_on_nodes(service) {
        return None;
    }
    Some(set_status(service, current_ingress(service), None))
}

fn set_status(service: &Service, ingress: &[LoadBalancerIngress], condition: Option<&Condition>) -> Action {
    let mut conditions: Vec<&Condition> =
        conditions(service).filter(|other| other.type_ != ON_NODES_CONDITION).collect();
    if let Some(condition) = condition {
        conditions.push(condition);
    }

    // In a merge patch, null removes the field.
    let ingress = if ingress.is_empty() { None } else { Some(ingress) };
    let status = json!({"loadBalancer": {"ingress": ingress}, "conditions": conditions});

    let body = json!({"metadata": {"resourceVersion": service.metadata.resource_version}, "status": status});
    Patch { target: Target::of(service), subresource: Some("status"), body }.into()
}

fn conditions(service: &Service) -> impl Iterator<Item = &Condition> {
    service.status.iter().flat_map(|status| status.conditions.iter().flatten())
}
