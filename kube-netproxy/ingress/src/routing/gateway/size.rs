//! Estimates the memory of a route's rules, without compiling them, and decides which routes fit.

use super::managed::ManagedGateway;
use super::pattern::REGULAR_EXPRESSION;
use super::route::GatewayRoute;
use crate::resources::gateway_api::HttpRule;
use crate::routing::shares::regex_bytes;

/// The size of one match or hostname in the table of one listener.
const ENTRY_BYTES: usize = 256;
/// The size of a backend or a filter, which may be a mirror's backend.
const BACKEND_BYTES: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(super) enum RouteAdmission {
    Served,
    /// The requests that the route matches fail.
    ClosedMatches,
    /// There is no room even for its matches, so all requests for its hostnames fail.
    ClosedHosts,
}

/// The bytes that the routes of one namespace have left.
pub(super) struct RouteBudget {
    free: usize,
    free_for_closed: usize,
}

impl RouteBudget {
    pub(super) fn new(limit: usize) -> Self {
        Self { free: limit, free_for_closed: limit }
    }

    pub(super) fn admit(&mut self, route: &GatewayRoute, managed: &[ManagedGateway<'_>]) -> RouteAdmission {
        let matches = match_bytes(route, managed);
        let backends: usize =
            route.rules.iter().map(|rule| rule.backend_refs.len() + rule.filters.len()).sum();

        if let Some(rest) = self.free.checked_sub(matches.saturating_add(BACKEND_BYTES * backends)) {
            self.free = rest;
            RouteAdmission::Served
        } else if let Some(rest) = self.free_for_closed.checked_sub(matches) {
            self.free_for_closed = rest;
            RouteAdmission::ClosedMatches
        } else {
            RouteAdmission::ClosedHosts
        }
    }
}

/// Returns the size of a route without its backends and filters.
fn match_bytes(route: &GatewayRoute, managed: &[ManagedGateway<'_>]) -> usize {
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
    route.rules.iter().map(pattern_bytes).fold(tables, usize::saturating_add)
}

fn pattern_bytes(rule: &HttpRule) -> usize {
    let mut bytes = 0_usize;
    for matched in &rule.matches {
        for value in matched.path.iter().chain(&matched.headers).chain(&matched.query_params) {
            if value.kind.as_deref() == Some(REGULAR_EXPRESSION) {
                bytes = bytes.saturating_add(regex_bytes(value.value.as_deref().unwrap_or_default()));
            }
        }
    }
    bytes
}
