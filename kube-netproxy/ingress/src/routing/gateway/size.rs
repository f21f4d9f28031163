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

/// How much of a route fits into the memory limit of its namespace.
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
    /// A second budget of the same size, for the matches of the routes that are not served.
    free_for_closed: usize,
}

impl RouteBudget {
    pub(super) fn new(limit: usize) -> Self {
        Self { free: limit, free_for_closed: limit }
    }

    /// Decides on a route, and deducts its size from the budget.
    pub(super) fn admit(&mut self, route: &GatewayRoute, managed: &[ManagedGateway<'_>]) -> RouteAdmission {
        let closed_bytes = match_bytes(route, managed);
        let backend_count: usize =
            route.rules.iter().map(|rule| rule.backend_refs.len() + rule.filters.len()).sum();
        let served_bytes = closed_bytes.saturating_add(BACKEND_BYTES * backend_count);

        if served_bytes <= self.free {
            self.free -= served_bytes;
            RouteAdmission::Served
        } else if closed_bytes <= self.free_for_closed {
            self.free_for_closed -= closed_bytes;
            RouteAdmission::ClosedMatches
        } else {
            RouteAdmission::ClosedHosts
        }
    }
}

/// Returns the size of a route without its backends and filters.
fn match_bytes(route: &GatewayRoute, managed: &[ManagedGateway<'_>]) -> usize {
    // Each listener has an entry for each hostname, and under it one for each match.
    let hostnames = route.hostnames.len().max(1);
    let matches: usize = route.rules.iter().map(|rule| rule.matches.len().max(1)).sum();
    let entries = count_listeners(route, managed).saturating_mul(hostnames).saturating_mul(1 + matches);

    // The entries share their compiled regular expressions.
    let pattern_bytes = route.rules.iter().map(pattern_bytes).fold(0, usize::saturating_add);
    entries.saturating_mul(ENTRY_BYTES).saturating_add(pattern_bytes)
}

/// Returns an upper bound for the number of listeners that a route attaches to.
fn count_listeners(route: &GatewayRoute, managed: &[ManagedGateway<'_>]) -> usize {
    let mut count = 0;
    for parent in &route.parents {
        let namespace = parent["namespace"].as_str().unwrap_or(route.namespace());
        let gateway = managed
            .iter()
            .find(|gateway| parent["name"] == gateway.key.name && namespace == gateway.key.namespace);
        if let Some(gateway) = gateway {
            count += if parent["sectionName"].is_string() { 1 } else { gateway.listeners.len() };
        }
    }
    count
}

/// Returns the size of the regular expressions in a rule's matches.
fn pattern_bytes(rule: &HttpRule) -> usize {
    let mut bytes = 0_usize;
    for spec in &rule.matches {
        for condition in spec.path.iter().chain(&spec.headers).chain(&spec.query_params) {
            if condition.kind.as_deref() == Some(REGULAR_EXPRESSION) {
                bytes = bytes.saturating_add(regex_bytes(condition.value.as_deref().unwrap_or_default()));
            }
        }
    }
    bytes
}
