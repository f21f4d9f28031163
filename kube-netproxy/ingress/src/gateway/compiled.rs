//! Compiles an HTTPRoute or GRPCRoute into rules.

use std::sync::Arc;

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};

use super::action::RuleAction;
use super::grants::{ReferenceSource, is_reference_permitted};
use super::objects::{BackendRef, HttpMatch};
use super::plan::GatewayReconcileInput;
use super::route::GatewayRoute;
use super::rule::RouteRule;
use super::status::Condition;
use crate::Backend;
use crate::access::find_access_annotation;

/// A route's compiled rules, and the status conditions that hold for all of its parents.
pub(super) struct CompiledRoute {
    pub(super) rules: Vec<Arc<RouteRule>>,
    /// A false `Accepted` condition, if all rules are invalid and so no parent can accept the route.
    pub(super) accepted: Option<Condition>,
    pub(super) resolved: Condition,
    pub(super) partially_invalid: Option<Condition>,
}

impl CompiledRoute {
    pub(super) fn new(route: &GatewayRoute, input: &GatewayReconcileInput<'_>) -> Self {
        let (mut rules, mut dropped, mut resolved) = (Vec::new(), Vec::new(), None::<Condition>);
        for (index, rule_spec) in route.rules.iter().enumerate() {
            let mut resolve = |reference: &BackendRef| {
                let found = resolve_backend(route, reference, input);
                found.map_err(|condition| _ = resolved.get_or_insert(condition)).ok()
            };
            let action = match find_access_annotation(&route.metadata) {
                Some(key) => Err(format!("annotation {key} is not supported")),
                None => RuleAction::new(rule_spec, route.is_grpc(), &mut resolve),
            };
            let mut reason = action.as_ref().err().cloned();
            // Keep an invalid rule as one that fails all requests. If it were dropped, its requests would
            // match a broader rule and bypass the filter meant to check them.
            let action = Arc::new(action.unwrap_or_else(|_| RuleAction::fail_closed(route.is_grpc())));
            let everything = [HttpMatch::default()];
            let matches = if rule_spec.matches.is_empty() { &everything[..] } else { &rule_spec.matches };
            let compiled = matches
                .iter()
                .map(|rule_match| RouteRule::new(rule_match, &action, input.pattern).map(Arc::new));
            match compiled.collect::<Result<Vec<_>, _>>() {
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
        Self { rules, accepted, resolved, partially_invalid: partial }
    }
}

/// Resolves a route's `backendRef` to its endpoints, or returns a false `ResolvedRefs` condition.
fn resolve_backend(
    route: &GatewayRoute,
    reference: &BackendRef,
    input: &GatewayReconcileInput<'_>,
) -> Result<Arc<Backend>, Condition> {
    let unresolved = |reason, message| Condition::new_false("ResolvedRefs", reason, message);
    let object = &reference.object;
    let namespace = object.namespace.as_deref().unwrap_or(route.namespace());
    let (kind, name) = (object.kind.as_deref().unwrap_or("Service"), object.name.as_str());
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
    let (service, slices) = (input.find)(namespace, name);
    let Some(service) = service else {
        return Err(unresolved("BackendNotFound", format!("Service {namespace}/{name} not found")));
    };
    let port = ServiceBackendPort { number: reference.port, name: None };
    let service_backend = IngressServiceBackend { name: name.to_owned(), port: Some(port) };
    let mut backend = Backend::from_service(namespace, &service_backend, Some(&service), &slices);
    backend.http2 |= route.is_grpc();
    Ok(Arc::new(backend))
}
