//! Computes routing tables and status updates from the Gateway API objects, as a pure function.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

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
use crate::resources::gateway_api::{GatewayApiObject, GatewayClassSpec, GatewaySpec};

/// Computes the routing tables, status updates and Services of all Gateways from scratch.
pub(crate) fn build_plan(input: &GatewayReconcileInput<'_>) -> GatewayDesiredState {
    let mut plan = GatewayDesiredState::default();
    let is_ours =
        |class: &&Arc<GatewayApiObject<GatewayClassSpec>>| class.spec.controller_name == input.controller;
    let classes: Vec<_> = input.classes.iter().filter(is_ours).collect();
    plan.statuses.extend(classes.iter().filter_map(|class| class_status(class, input)));
    let is_served = |gateway: &&Arc<GatewayApiObject<GatewaySpec>>| {
        let name = Some(gateway.spec.gateway_class_name.as_str());
        classes.iter().any(|class| class.metadata.name.as_deref() == name && is_supported(class))
    };
    let mut managed: Vec<_> =
        input.gateways.iter().filter(is_served).map(|gateway| ManagedGateway::new(gateway, input)).collect();
    managed.iter_mut().for_each(|managed| managed.register_listeners(&mut plan));
    let mut services = Vec::from_iter(managed.iter_mut().filter_map(|managed| managed.service.as_mut()));
    grant_ports(&mut services, input.dedicated_ports, input.replicas.is_open);
    for ManagedGateway { gateway, service, listeners, .. } in &mut managed {
        let check = |listener| input.replicas.check(gateway, service.as_ref(), listener);
        plan.pending.extend(listeners.iter_mut().filter_map(check));
    }

    let mut routes: Vec<_> = input.routes.iter().collect();
    routes.sort_by_key(|route| (route.metadata.creation_timestamp.clone(), route.name()));
    let mut policies = BackendTlsPolicies::new(input);
    let services = managed.iter().filter_map(|managed| managed.service.as_ref());
    let own_sockets: HashSet<_> = services.flat_map(GatewayService::socket_addresses).collect();
    let mut budgets = HashMap::new();
    for route in routes {
        let budget =
            budgets.entry(route.namespace()).or_insert_with(|| RouteBudget::new(input.namespace_bytes));
        let compiled = match budget.admit(route, &managed) {
            RouteAdmission::Served => CompiledRoute::new(route, &policies, &own_sockets, input),
            RouteAdmission::ClosedMatches => CompiledRoute::with_closed_matches(route, input),
            RouteAdmission::ClosedHosts => CompiledRoute::with_closed_hosts(route, input),
        };
        let status = attach_route(route, &compiled, &mut managed, &mut policies, input, &mut plan);
        plan.statuses.extend(status);
    }
    plan.statuses.extend(policies.statuses(input));
    let sets = input.listener_sets.iter().filter(|set| listener_set::has_managed_parent(set, &managed));
    plan.statuses.extend(sets.filter_map(|set| listener_set::refusal(set, input)));
    plan.statuses.extend(managed.iter().filter_map(|managed| managed.status(input)));
    plan.services.extend(
        managed
            .into_iter()
            .filter_map(|managed| managed.service)
            .filter(|service| !service.listeners.is_empty()),
    );
    plan
}
