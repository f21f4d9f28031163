//! Estimates the memory of a route's rules, without compiling them.

use super::managed::ManagedGateway;
use super::pattern::REGULAR_EXPRESSION;
use super::route::GatewayRoute;
use crate::resources::gateway_api::HttpRule;
use crate::routing::shares::regex_bytes;

/// The size of one match or hostname in the table of one listener.
const ENTRY_BYTES: usize = 256;
/// The size of a backend or a filter, which may be a mirror's backend.
const BACKEND_BYTES: usize = 1024;

pub(super) fn route_bytes(route: &GatewayRoute, managed: &[ManagedGateway<'_>]) -> usize {
    let mut listeners = 0;
    for parent in &route.parents {
        let namespace = parent["namespace"].as_str().unwrap_or(route.namespace());
        let is_parent =
            |it: &&ManagedGateway<'_>| parent["name"] == it.key.name && namespace == it.key.namespace;
        if let Some(gateway) = managed.iter().find(is_parent) {
            listeners += if parent["sectionName"].is_string() { 1 } else { gateway.listeners.len() };
        }
    }

    let matches: usize = route.rules.iter().map(|rule| rule.matches.len().max(1)).sum();
    let factors = [listeners, route.hostnames.len().max(1), 1 + matches];
    let tables = factors.into_iter().fold(ENTRY_BYTES, usize::saturating_mul);
    route.rules.iter().map(rule_bytes).fold(tables, usize::saturating_add)
}

fn rule_bytes(rule: &HttpRule) -> usize {
    let mut bytes = BACKEND_BYTES * (rule.backend_refs.len() + rule.filters.len());
    for matched in &rule.matches {
        for value in matched.path.iter().chain(&matched.headers).chain(&matched.query_params) {
            if value.kind.as_deref() == Some(REGULAR_EXPRESSION) {
                bytes = bytes.saturating_add(regex_bytes(value.value.as_deref().unwrap_or_default()));
            }
        }
    }
    bytes
}
