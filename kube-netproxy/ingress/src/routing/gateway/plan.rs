//! Computes routing tables and status updates from the Gateway API objects, as a pure function.

use std::collections::{HashMap, HashSet};

use super::attach::attach_route;
use super::backend_tls::BackendTlsPolicies;
use super::class::{class_status, is_supported};
use super::compiled::CompiledRoute;
use super::desired_state::GatewayDesiredState;
use super::input::GatewayReconcileInput;
use super::listener_set;
use super::managed::ManagedGateway;
use super::ports::grant_ports;
use super::service::GatewayService;
use super::size::{RouteAdmission, RouteBudget};

/// Computes the routing tables, status updates and Services of all Gateways from scratch.
pub(crate) fn build_plan(input: &GatewayReconcileInput<'_>) -> GatewayDesiredState {
    let mut plan = GatewayDesiredState::default();

    let classes: Vec<_> =
        input.classes.iter().filter(|class| class.spec.controller_name == input.controller).collect();
    plan.statuses.extend(classes.iter().filter_map(|class| class_status(class, input)));

    let mut managed = Vec::new();
    for gateway in &input.gateways {
        let class_name = Some(gateway.spec.gateway_class_name.as_str());
        if classes.iter().any(|class| class.metadata.name.as_deref() == class_name && is_supported(class)) {
            managed.push(ManagedGateway::new(gateway, input));
        }
    }

    plan_listeners(&mut managed, input, &mut plan);
    plan_routes(&mut managed, input, &mut plan);

    let sets = input.listener_sets.iter().filter(|set| listener_set::has_managed_parent(set, &managed));
    plan.statuses.extend(sets.filter_map(|set| listener_set::refusal(set, input)));

    // The statuses of the Gateways come last, since they count the attached routes.
    plan.statuses.extend(managed.iter().filter_map(|gateway| gateway.status(input)));

    // A Service must have at least one port.
    plan.services = managed
        .into_iter()
        .filter_map(|gateway| gateway.service)
        .filter(|service| !service.listeners.is_empty())
        .collect();
    plan
}

/// Assigns the listeners to their sockets, and finds those that the replicas have yet to confirm.
fn plan_listeners(
    managed: &mut [ManagedGateway<'_>],
    input: &GatewayReconcileInput<'_>,
    plan: &mut GatewayDesiredState,
) {
    for gateway in managed.iter_mut() {
        gateway.register_listeners(plan);
    }

    let mut services: Vec<_> = managed.iter_mut().filter_map(|gateway| gateway.service.as_mut()).collect();
    grant_ports(&mut services, input.dedicated_ports, input.replicas.is_open);

    for ManagedGateway { gateway, service, listeners, .. } in managed {
        for listener in listeners {
            if let Some(pending) = input.replicas.check_readiness(gateway, service.as_ref(), listener) {
                plan.pending.push(pending);
            }
        }
    }
}

/// Compiles and attaches all routes, and adds their statuses and those of the BackendTLSPolicies.
fn plan_routes(
    managed: &mut [ManagedGateway<'_>],
    input: &GatewayReconcileInput<'_>,
    plan: &mut GatewayDesiredState,
) {
    let mut policies = BackendTlsPolicies::new(input);
    let own_sockets: HashSet<_> = managed
        .iter()
        .filter_map(|gateway| gateway.service.as_ref())
        .flat_map(GatewayService::socket_addresses)
        .collect();

    // Older routes come first, both for the memory of their namespace and among competing TLS, TCP and UDP routes.
    let mut routes: Vec<_> = input.routes.iter().collect();
    routes.sort_by_key(|route| (route.created(), route.namespaced_name()));

    let mut budgets = HashMap::new();
    for route in routes {
        let budget =
            budgets.entry(route.namespace()).or_insert_with(|| RouteBudget::new(input.namespace_bytes));
        let compiled = match budget.admit(route, managed) {
            RouteAdmission::Served => CompiledRoute::new(route, &policies, &own_sockets, input),
            RouteAdmission::ClosedMatches => CompiledRoute::with_closed_matches(route, input),
            RouteAdmission::ClosedHosts => CompiledRoute::with_closed_hosts(route, input),
        };

        if let Some(status) = attach_route(route, &compiled, managed, &mut policies, input, plan) {
            plan.statuses.push(status);
        }
    }

    plan.statuses.extend(policies.statuses(input));
}
