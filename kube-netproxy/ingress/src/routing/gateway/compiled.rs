//! Compiles a route into rules.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use kube_ctrl_informer::Key;

use super::action::RuleAction;
use super::backend_tls::BackendTlsPolicies;
use super::filter::RuleError;
use super::input::GatewayReconcileInput;
use super::route::GatewayRoute;
use super::rule::RouteRule;
use super::service::GatewayService;
use super::status::Condition;
use crate::annotations::classify::{find_access_annotation, find_service_access_annotation};
use crate::backends::backend::Backend;
use crate::resources::events::{TOO_LARGE, WarningEvent};
use crate::resources::gateway_api::{BackendRef, HttpMatch, HttpRule};
use crate::resources::grants::{ReferenceSource, is_reference_permitted};
use crate::resources::service::find_port_for;

/// A route's compiled rules, and the status conditions that hold for all of its parents.
pub(super) struct CompiledRoute {
    pub(super) rules: Vec<Arc<RouteRule>>,
    /// A false `Accepted` condition, if all rules are invalid and so no parent can accept the route.
    pub(super) accepted: Option<Condition>,
    pub(super) resolved: Condition,
    pub(super) partially_invalid: Option<Condition>,
    /// The Services that the route may send traffic to.
    pub(super) services: BTreeSet<Key>,
    pub(super) backends: Vec<Arc<Backend>>,
    /// The Event for a route that exceeds the share of its namespace.
    pub(super) refusal: Option<WarningEvent>,
    /// Whether the only rule is a catch-all that precedes all other rules of the route's hostnames.
    pub(super) closes_hosts: bool,
}

impl CompiledRoute {
    /// Compiles a route. `own_sockets` are the addresses that lead to this controller's Gateways.
    pub(super) fn new(
        route: &GatewayRoute,
        policies: &BackendTlsPolicies<'_>,
        own_sockets: &HashSet<SocketAddr>,
        input: &GatewayReconcileInput<'_>,
    ) -> Self {
        let mut rules = Vec::new();
        let mut dropped = Vec::new();
        let mut resolved = None::<Condition>;
        let mut services = BTreeSet::new();
        let mut backends = Vec::new();
        for (index, rule_spec) in route.rules.iter().enumerate() {
            let mut resolve = |reference: &BackendRef| {
                let found = resolve_backend(route, reference, policies, own_sockets, input);
                let (service, backend) =
                    found.map_err(|condition| _ = resolved.get_or_insert(condition)).ok()?;
                services.insert(service);
                Some(backends.push_mut(Arc::new(backend)).clone())
            };
            let action = match find_access_annotation(&route.metadata) {
                Some(key) => Err(format!("annotation {key} is not supported")),
                None => RuleAction::new(rule_spec, route.is_grpc(), &mut resolve),
            };
            let mut reason = action.as_ref().err().cloned();
            // Keep an invalid rule as one that fails all requests. If it were dropped, its requests would
            // match a broader rule and bypass the filter meant to check them.
            let action = Arc::new(action.unwrap_or_else(|_| RuleAction::fail_closed(route.is_grpc())));
            match compile_matches(route, rule_spec, &action, input) {
                Ok(compiled) => rules.extend(compiled),
                Err(message) => _ = reason.get_or_insert(message),
            }
            dropped.extend(reason.map(|reason| format!("rule {index}: {reason}")));
        }
        let message = format!("Dropped Rule: {}", dropped.join("; "));
        let all_dropped = dropped.len() == route.rules.len() && !dropped.is_empty();
        let partial = (!dropped.is_empty() && !all_dropped).then(|| Condition {
            kind: "PartiallyInvalid",
            is_true: true,
            reason: "UnsupportedValue",
            message: message.clone(),
        });
        let accepted = all_dropped.then(|| Condition::new_false("Accepted", "UnsupportedValue", message));
        let resolved = resolved.unwrap_or_else(|| Condition::new_true("ResolvedRefs"));
        Self {
            rules,
            accepted,
            resolved,
            partially_invalid: partial,
            services,
            backends,
            refusal: None,
            closes_hosts: false,
        }
    }

    /// Compiles an oversized route into rules that fail its requests, which would otherwise match a broader rule.
    pub(super) fn with_closed_matches(route: &GatewayRoute, input: &GatewayReconcileInput<'_>) -> Self {
        let action = Arc::new(RuleAction::fail_closed(route.is_grpc()));
        let compiled =
            route.rules.iter().filter_map(|rule| compile_matches(route, rule, &action, input).ok());
        Self::oversized(compiled.flatten().collect(), "its requests fail", input.namespace_bytes)
    }

    /// Compiles an oversized route that has no room even for its matches.
    pub(super) fn with_closed_hosts(route: &GatewayRoute, input: &GatewayReconcileInput<'_>) -> Self {
        let mut rule = RouteRule::catch_all(RuleAction::fail_closed(route.is_grpc()));
        route.namespace().clone_into(&mut rule.namespace);

        let effect = "all requests for its hostnames fail";
        Self { closes_hosts: true, ..Self::oversized(vec![Arc::new(rule)], effect, input.namespace_bytes) }
    }

    fn oversized(rules: Vec<Arc<RouteRule>>, effect: &str, limit: usize) -> Self {
        let message = format!(
            "{effect}: the listeners, hostnames, matches and regular expressions of this namespace's routes need more \
             than {} KiB",
            limit / 1024
        );
        Self {
            rules,
            accepted: Some(Condition::new_false("Accepted", TOO_LARGE, message.clone())),
            resolved: Condition::new_false("ResolvedRefs", TOO_LARGE, message.clone()),
            partially_invalid: None,
            services: BTreeSet::new(),
            backends: Vec::new(),
            refusal: Some(WarningEvent::new(TOO_LARGE, message)),
            closes_hosts: false,
        }
    }
}

fn compile_matches(
    route: &GatewayRoute,
    rule: &HttpRule,
    action: &Arc<RuleAction>,
    input: &GatewayReconcileInput<'_>,
) -> Result<Vec<Arc<RouteRule>>, RuleError> {
    let everything = [HttpMatch::default()];
    let matches = if rule.matches.is_empty() { &everything[..] } else { &rule.matches };
    let compile = |spec| RouteRule::new(route.namespace(), spec, action, input.pattern).map(Arc::new);
    matches.iter().map(compile).collect()
}

/// Resolves a route's `backendRef` to its Service and endpoints, or returns a false `ResolvedRefs` condition.
fn resolve_backend(
    route: &GatewayRoute,
    reference: &BackendRef,
    policies: &BackendTlsPolicies<'_>,
    own_sockets: &HashSet<SocketAddr>,
    input: &GatewayReconcileInput<'_>,
) -> Result<(Key, Backend), Condition> {
    let unresolved = |reason, message| Condition::new_false("ResolvedRefs", reason, message);
    let object = &reference.object;
    let namespace = object.namespace.as_deref().unwrap_or(route.namespace());
    let kind = object.kind.as_deref().unwrap_or("Service");
    let name = object.name.as_str();
    if kind != "Service" || !object.group.as_deref().unwrap_or_default().is_empty() {
        return Err(unresolved("InvalidKind", format!("{kind} {name}: only Service backends are supported")));
    }
    let from = ReferenceSource { kind: route.kind, namespace: route.namespace() };
    if !is_reference_permitted(&input.grants, from, kind, namespace, name) {
        return Err(unresolved(
            "RefNotPermitted",
            format!("no ReferenceGrant permits the reference to Service {namespace}/{name}"),
        ));
    }
    let key = Key::new(namespace, name);
    let (service, slices) = (input.find)(namespace, name);
    let Some(service) = service else {
        return Err(unresolved("BackendNotFound", format!("Service {key} not found")));
    };
    if let Some(annotation) = find_service_access_annotation(&service.metadata) {
        let message = format!("Service {key} has the unsupported access annotation {annotation}");
        return Err(unresolved("UnsupportedAnnotation", message));
    }
    let protocol = route.transport();
    let port = ServiceBackendPort { number: reference.port, name: None };
    let service_backend = IngressServiceBackend { name: name.to_owned(), port: Some(port) };
    let port = find_port_for(protocol, &service, &service_backend);
    if !route.is_http() && port.is_none() {
        return Err(unresolved("BackendNotFound", format!("Service {key} has no such {protocol} port")));
    }
    let mut backend = Backend::from_port(namespace, &service_backend, port, &slices);
    // Such a route could lead back to itself, and nothing in a stream or datagram would end the loop.
    let leads_to_gateway = GatewayService::is_managed_by(&service, input.controller)
        || backend.endpoints.iter().any(|endpoint| own_sockets.contains(endpoint));
    if !route.is_http() && leads_to_gateway {
        return Err(unresolved("InvalidKind", format!("Service {key} leads to a Gateway")));
    }
    backend.http2 |= route.is_grpc();
    policies.apply(&key, port.and_then(|port| port.name.as_deref()), &mut backend);
    Ok((key, backend))
}
