//! Attaches routes to Gateway listeners.

use std::sync::Arc;

use kube_ctrl_informer::Key;
use serde_json::json;

use super::backend_tls::BackendTlsPolicies;
use super::compiled::CompiledRoute;
use super::desired_state::{GatewayDesiredState, RouteBackends};
use super::input::GatewayReconcileInput;
use super::listener::ValidatedListener;
use super::listener_set::{UNSUPPORTED, has_managed_parent};
use super::managed::ManagedGateway;
use super::route::GatewayRoute;
use super::status::{Condition, ControllerEntries, StatusUpdate};
use super::table::{RulesByListenerHostname, intersect_hostnames};
use crate::protocol::host::host_key;
use crate::resources::gateway_api::{GatewayApiSpec, GatewaySpec, ListenerSetSpec, ParentReference};
use crate::routing::ownership::HostClaim;

const MAX_PARENTS: usize = 32;

/// Adds a route's rules to the listeners that it attaches to, and returns the route's status update.
pub(super) fn attach_route(
    route: &GatewayRoute,
    compiled: &CompiledRoute,
    managed: &mut [ManagedGateway<'_>],
    policies: &mut BackendTlsPolicies<'_>,
    input: &GatewayReconcileInput<'_>,
    plan: &mut GatewayDesiredState,
) -> Option<StatusUpdate> {
    let context = input.condition_context(route.metadata.generation);
    let mut parents =
        ControllerEntries::new(&route.status["parents"], "parentRef", input.controller, context);
    for reference in &route.parents {
        let parent: ParentReference = serde_json::from_value(reference.clone()).unwrap_or_default();
        let key = parent.object.gateway_api_key(GatewaySpec::KIND, route.namespace());
        let attachment = match managed.iter().position(|managed| Some(&managed.key) == key.as_ref()) {
            Some(index) => attach_to_gateway(route, &parent, &mut managed[index], input, compiled, plan),
            None if is_managed_listener_set(&parent, route, managed, input) => {
                Condition::new_false("Accepted", "UnsupportedValue", UNSUPPORTED)
            }
            None => continue,
        };
        if let Some(gateway) = key.filter(|_| attachment.is_true) {
            policies.add_ancestor(&gateway, &compiled.services);
            if let Some(refusal) = &compiled.refusal {
                plan.refusals.push((route.reference(), refusal.clone()));
            }
            plan.route_backends.push(RouteBackends {
                route: route.reference(),
                transport: route.transport(),
                backends: compiled.backends.clone(),
            });
        }
        let accepted = compiled.accepted.clone().unwrap_or(attachment);
        let conditions =
            [accepted, compiled.resolved.clone()].into_iter().chain(compiled.partially_invalid.clone());
        parents.push(reference, &conditions.collect::<Vec<_>>());
    }
    let status = json!({"parents": parents.finish(MAX_PARENTS)?});
    StatusUpdate::for_resource(&route.resource, &route.metadata, &route.status, status)
}

fn is_managed_listener_set(
    parent: &ParentReference,
    route: &GatewayRoute,
    managed: &[ManagedGateway<'_>],
    input: &GatewayReconcileInput<'_>,
) -> bool {
    let Some(key) = parent.object.gateway_api_key(ListenerSetSpec::KIND, route.namespace()) else {
        return false;
    };
    input.listener_sets.iter().any(|set| Key::from(&set.metadata) == key && has_managed_parent(set, managed))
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
    let gateway = managed.gateway;
    let mut attached = false;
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
        let hosts = served_hosts(route, &listener.host);
        if hosts.is_empty() {
            rejection = ("NoMatchingListenerHostname", "no listener matches the route's hostnames");
            continue;
        }
        attached = true;
        if compiled.accepted.is_none() {
            listener.attached.insert((route.kind, route.name()));
        }
        if !listener.is_servable {
            continue;
        }
        for (listener_key, host) in listener
            .listener_keys
            .iter()
            .flat_map(|listener_key| hosts.iter().map(move |host| (listener_key, host)))
        {
            plan.claims.extend(listener_key.gateway.is_none().then(|| HostClaim::new(host, &claimant)));
            add_rules(plan.tables.table_mut(listener_key, namespace), &listener.host, host, route, compiled);
        }
    }
    if attached {
        Condition::new_true("Accepted")
    } else {
        Condition::new_false("Accepted", rejection.0, rejection.1)
    }
}

/// Returns the hostnames that a route has in common with a listener.
fn served_hosts(route: &GatewayRoute, listener: &str) -> Vec<String> {
    if route.hostnames.is_empty() {
        return vec![listener.to_owned()];
    }
    route.hostnames.iter().filter_map(|host| intersect_hostnames(listener, &host_key(host))).collect()
}

fn add_rules(
    table: &mut RulesByListenerHostname,
    listener: &str,
    host: &str,
    route: &GatewayRoute,
    compiled: &CompiledRoute,
) {
    let created = route.metadata.creation_timestamp.as_ref().map(|time| time.0);
    for rule in &compiled.rules {
        if !route.is_http() {
            table.stream_listener(listener).add(host, &rule.action);
        } else if compiled.closes_hosts {
            table.close_host(listener, host, rule.clone());
        } else {
            table.add(listener, host, rule.precedence(created, route.name()), rule.clone());
        }
    }
}
