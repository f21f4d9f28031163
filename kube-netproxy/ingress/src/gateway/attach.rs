//! Attaches routes to Gateway listeners.

use std::sync::Arc;

use serde_json::{Value, json};

use super::compiled::CompiledRoute;
use super::listener::ValidatedListener;
use super::managed::ManagedGateway;
use super::objects::{
    GROUP, GatewayApiObject, GatewayApiSpec, GatewaySpec, GrpcRouteSpec, HttpRouteSpec, ParentReference,
};
use super::plan::{GatewayDesiredState, GatewayReconcileInput};
use super::route::GatewayRoute;
use super::status::{Condition, StatusUpdate};
use super::table::{host_key, intersect_hostnames};
use crate::ownership::HostClaim;

/// Adds a route's rules to the listeners that it attaches to, and returns the route's status update.
pub(super) fn attach_route(
    route: &GatewayRoute,
    managed: &mut [ManagedGateway<'_>],
    input: &GatewayReconcileInput<'_>,
    plan: &mut GatewayDesiredState,
) -> Option<StatusUpdate> {
    let compiled = CompiledRoute::new(route, input);
    let condition_context = input.condition_context(route.metadata.generation);
    let before = route.status["parents"].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_ours = |parent: &&Value| parent["controllerName"] == input.controller;
    // Keep the parent statuses written by other controllers.
    let mut parents: Vec<Value> = before.iter().filter(|parent| !is_ours(parent)).cloned().collect();
    for reference in &route.parents {
        let parent: ParentReference = serde_json::from_value(reference.clone()).unwrap_or_default();
        let Some(managed) =
            managed.iter_mut().find(|managed| refers_to_gateway(&parent, route, managed.gateway))
        else {
            continue;
        };
        let attachment = attach_to_gateway(route, &parent, managed, input, &compiled, plan);
        let accepted = compiled.accepted.clone().unwrap_or(attachment);
        let conditions =
            [Some(accepted), Some(compiled.resolved.clone()), compiled.partially_invalid.clone()];
        let conditions: Vec<_> = conditions.into_iter().flatten().collect();
        let old = before.iter().filter(is_ours).find(|old| old["parentRef"] == *reference);
        let old = old.map_or(Value::Null, |old| old["conditions"].clone());
        parents.push(json!({"parentRef": reference, "controllerName": input.controller,
            "conditions": condition_context.conditions(&conditions, &old)}));
    }
    if parents.is_empty() && before.is_empty() {
        return None;
    }
    let status = json!({"parents": parents});
    match route.is_grpc() {
        true => StatusUpdate::new::<GrpcRouteSpec>(&route.metadata, &route.status, status),
        false => StatusUpdate::new::<HttpRouteSpec>(&route.metadata, &route.status, status),
    }
}

fn refers_to_gateway(
    parent: &ParentReference,
    route: &GatewayRoute,
    gateway: &GatewayApiObject<GatewaySpec>,
) -> bool {
    let object = &parent.object;
    object.group.as_deref().unwrap_or(GROUP) == GROUP
        && object.kind.as_deref().unwrap_or(GatewaySpec::KIND) == GatewaySpec::KIND
        && gateway.metadata.name.as_deref() == Some(object.name.as_str())
        && gateway.metadata.namespace.as_deref()
            == Some(object.namespace.as_deref().unwrap_or(route.namespace()))
}

/// Attaches a route to the listeners of one Gateway that its `parentRef` selects and that allow it. Returns
/// the `Accepted` condition.
fn attach_to_gateway(
    route: &GatewayRoute,
    parent: &ParentReference,
    managed: &mut ManagedGateway<'_>,
    input: &GatewayReconcileInput<'_>,
    compiled: &CompiledRoute,
    plan: &mut GatewayDesiredState,
) -> Condition {
    let is_selected = |listener: &&mut ValidatedListener<'_>| {
        parent.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
            && parent.port.is_none_or(|port| port == listener.spec.port)
    };
    let mut rejection = ("NoMatchingParent", "the Gateway has no such listener");
    let (gateway, mut attached) = (managed.gateway, false);
    let namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let created = route.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let claimant = Arc::new(managed.claimant.with_route(route.reference(), created));
    for listener in managed.listeners.iter_mut().filter(is_selected) {
        if !listener.allows(gateway, route, input) {
            if rejection.0 == "NoMatchingParent" {
                rejection = ("NotAllowedByListeners", "no listener allows routes of this kind and namespace");
            }
            continue;
        }
        let mut hosts: Vec<_> = route
            .hostnames
            .iter()
            .filter_map(|host| intersect_hostnames(&listener.host, &host_key(host)))
            .collect();
        if route.hostnames.is_empty() {
            hosts.push(listener.host.clone());
        }
        if hosts.is_empty() {
            rejection = ("NoMatchingListenerHostname", "no listener matches the route's hostnames");
            continue;
        }
        attached = true;
        if compiled.accepted.is_none() {
            listener.attached.insert((route.kind, route.name()));
        }
        if !listener.is_programmed() {
            continue;
        }
        for (listener_key, host) in listener
            .listener_keys
            .iter()
            .flat_map(|listener_key| hosts.iter().map(move |host| (listener_key, host)))
        {
            plan.claims.extend(listener_key.gateway.is_none().then(|| HostClaim::new(host, &claimant)));
            let table = plan.tables.table_mut(listener_key, namespace);
            for rule in &compiled.rules {
                table.add(&listener.host, host, rule.precedence(created, route.name()), rule.clone());
            }
        }
    }
    if attached {
        Condition::new_true("Accepted")
    } else {
        Condition::new_false("Accepted", rejection.0, rejection.1)
    }
}
