//! Attaches routes to Gateway listeners.

use std::sync::Arc;

use kube_ctrl_informer::Key;
use serde_json::json;

use super::backend_tls::BackendTlsPolicies;
use super::compiled::CompiledRoute;
use super::desired_state::{GatewayDesiredState, RouteBackends};
use super::input::GatewayReconcileInput;
use super::listener_set::{UNSUPPORTED, has_managed_parent};
use super::managed::ManagedGateway;
use super::route::GatewayRoute;
use super::status::{Condition, ControllerEntries, StatusUpdate};
use super::table::{RulesByListenerHostname, intersect_hostnames};
use crate::protocol::host::host_key;
use crate::resources::gateway_api::{
    GatewayApiSpec, GatewaySpec, Listener, ListenerSetSpec, ParentReference,
};
use crate::routing::ownership::HostClaim;

/// The maximum length of a route's `status.parents`.
const MAX_PARENTS: usize = 32;

/// How far a route got with a listener, from worst to best. The status reports the best among a Gateway's listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Attachment {
    NotSelected,
    NotAllowed,
    NoCommonHostname,
    Attached,
}

impl Attachment {
    fn accepted_condition(self) -> Condition {
        match self {
            Self::NotSelected => {
                Condition::not_accepted("NoMatchingParent", "the Gateway has no such listener")
            }
            Self::NotAllowed => Condition::not_accepted(
                "NotAllowedByListeners",
                "no listener allows routes of this kind and namespace",
            ),
            Self::NoCommonHostname => Condition::not_accepted(
                "NoMatchingListenerHostname",
                "no listener matches the route's hostnames",
            ),
            Self::Attached => Condition::new_true("Accepted"),
        }
    }
}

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
        // A malformed reference becomes one without a name, which matches no parent.
        let parent: ParentReference = serde_json::from_value(reference.clone()).unwrap_or_default();
        let key = parent.object.gateway_api_key(GatewaySpec::KIND, route.namespace());

        let accepted =
            if let Some(gateway) = managed.iter_mut().find(|gateway| Some(&gateway.key) == key.as_ref()) {
                let attachment = attach_to_gateway(route, &parent, gateway, input, compiled, plan);
                if attachment == Attachment::Attached {
                    policies.add_ancestor(&gateway.key, &compiled.services);
                    record_for_events(route, compiled, plan);
                }
                attachment.accepted_condition()
            } else if is_managed_listener_set(&parent, route, managed, input) {
                Condition::not_accepted("UnsupportedValue", UNSUPPORTED)
            } else {
                // The parent is missing or belongs to another controller, so this one has no status for it.
                continue;
            };

        let mut conditions = vec![compiled.rejection.clone().unwrap_or(accepted), compiled.resolved.clone()];
        if let Some(condition) = &compiled.partially_invalid {
            conditions.push(condition.clone());
        }
        parents.push(reference, &conditions);
    }

    let status = json!({"parents": parents.finish(MAX_PARENTS)?});
    StatusUpdate::for_resource(&route.resource, &route.metadata, &route.status, status)
}

/// Records an attached route's refusal and backends, from which the controller derives its Events.
fn record_for_events(route: &GatewayRoute, compiled: &CompiledRoute, plan: &mut GatewayDesiredState) {
    if let Some(refusal) = &compiled.refusal {
        plan.refusals.push((route.reference(), refusal.clone()));
    }
    plan.route_backends.push(RouteBackends {
        route: route.reference(),
        transport: route.kind.transport(),
        backends: compiled.backends.clone(),
    });
}

/// Whether a parent is a ListenerSet of one of this controller's Gateways.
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

/// Attaches a route to the listeners of one Gateway that its `parentRef` selects and that allow it.
fn attach_to_gateway(
    route: &GatewayRoute,
    parent: &ParentReference,
    managed: &mut ManagedGateway<'_>,
    input: &GatewayReconcileInput<'_>,
    compiled: &CompiledRoute,
    plan: &mut GatewayDesiredState,
) -> Attachment {
    let claimant = Arc::new(managed.claimant.with_route(route.reference(), route.created()));
    let mut best = Attachment::NotSelected;

    for listener in &mut managed.listeners {
        if !selects(parent, listener.spec) {
            continue;
        }
        if !listener.allows(managed.gateway, route, input) {
            best = best.max(Attachment::NotAllowed);
            continue;
        }
        let hosts = served_hosts(route, &listener.host);
        if hosts.is_empty() {
            best = best.max(Attachment::NoCommonHostname);
            continue;
        }

        // `attachedRoutes` counts the accepted routes, even if the listener cannot serve them.
        best = Attachment::Attached;
        if compiled.rejection.is_none() {
            listener.attached.insert((route.kind, route.namespaced_name()));
        }
        if !listener.is_servable {
            continue;
        }

        for listener_key in &listener.listener_keys {
            let table = plan.tables.table_mut(listener_key, &managed.key.namespace);
            for host in &hosts {
                // Hosts have owners only on the shared sockets.
                if listener_key.gateway.is_none() {
                    plan.claims.push(HostClaim::new(host, &claimant));
                }
                add_rules(table, &listener.host, host, route, compiled);
            }
        }
    }
    best
}

/// Whether the `sectionName` and `port` of a `parentRef` select a listener.
fn selects(parent: &ParentReference, listener: &Listener) -> bool {
    parent.section_name.as_ref().is_none_or(|name| *name == listener.name)
        && parent.port.is_none_or(|port| port == listener.port)
}

/// Returns the hostnames that a route has in common with a listener.
fn served_hosts(route: &GatewayRoute, listener_host: &str) -> Vec<String> {
    if route.hostnames.is_empty() {
        return vec![listener_host.to_owned()];
    }
    route.hostnames.iter().filter_map(|host| intersect_hostnames(listener_host, &host_key(host))).collect()
}

fn add_rules(
    table: &mut RulesByListenerHostname,
    listener_host: &str,
    host: &str,
    route: &GatewayRoute,
    compiled: &CompiledRoute,
) {
    for rule in &compiled.rules {
        if !route.kind.carries_http() {
            table.stream_listener(listener_host).add(host, &rule.action);
        } else if compiled.closes_hosts {
            table.close_host(listener_host, host, rule.clone());
        } else {
            table.add(
                listener_host,
                host,
                rule.precedence(route.created(), route.namespaced_name()),
                rule.clone(),
            );
        }
    }
}
