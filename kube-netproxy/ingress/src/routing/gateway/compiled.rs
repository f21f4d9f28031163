//! Compiles a route into rules.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use kube_ctrl_informer::Key;

use super::action::RuleAction;
use super::backend_resolver::BackendResolver;
use super::backend_tls::BackendTlsPolicies;
use super::error::RuleError;
use super::input::GatewayReconcileInput;
use super::route::GatewayRoute;
use super::rule::RouteRule;
use super::status::Condition;
use crate::annotations::classify::find_access_annotation;
use crate::backends::backend::Backend;
use crate::resources::events::{TOO_LARGE, WarningEvent};
use crate::resources::gateway_api::{HttpMatch, HttpRule};

/// A route's compiled rules, and the status conditions that hold for all of its parents.
pub(super) struct CompiledRoute {
    pub(super) rules: Vec<Arc<RouteRule>>,
    /// A false `Accepted` condition, if no parent can accept the route: it is too large, or all its rules are invalid.
    pub(super) rejection: Option<Condition>,
    pub(super) resolved: Condition,
    pub(super) partially_invalid: Option<Condition>,
    /// The Services that the route may send traffic to.
    pub(super) services: BTreeSet<Key>,
    pub(super) backends: Vec<Arc<Backend>>,
    /// The Event for a route that exceeds the memory limit of its namespace.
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
        let mut resolver = BackendResolver::new(route, policies, own_sockets, input);
        let mut rules = Vec::new();
        let mut dropped = Vec::new();

        for (index, spec) in route.rules.iter().enumerate() {
            // A rule with an invalid action still matches its requests, and fails them. Otherwise they would
            // match a broader rule and bypass the filter meant to check them.
            let (action, mut first_error) = match compile_action(route, spec, &mut resolver) {
                Ok(action) => (action, None),
                Err(error) => (RuleAction::fail_closed_for(route), Some(error)),
            };

            match compile_matches(route, spec, &Arc::new(action), input) {
                Ok(compiled) => rules.extend(compiled),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            if let Some(error) = first_error {
                dropped.push(format!("rule {index}: {error}"));
            }
        }

        let mut rejection = None;
        let mut partially_invalid = None;
        if !dropped.is_empty() {
            let message = format!("Dropped Rule: {}", dropped.join("; "));
            if dropped.len() == route.rules.len() {
                rejection = Some(Condition::not_accepted("UnsupportedValue", message));
            } else {
                let reason = "UnsupportedValue";
                partially_invalid =
                    Some(Condition { kind: "PartiallyInvalid", is_true: true, reason, message });
            }
        }

        Self {
            rules,
            rejection,
            resolved: resolver.first_failure.unwrap_or_else(|| Condition::new_true("ResolvedRefs")),
            partially_invalid,
            services: resolver.services,
            backends: resolver.backends,
            refusal: None,
            closes_hosts: false,
        }
    }

    /// Compiles an oversized route into rules that fail its requests, which would otherwise match a broader rule.
    pub(super) fn with_closed_matches(route: &GatewayRoute, input: &GatewayReconcileInput<'_>) -> Self {
        let action = Arc::new(RuleAction::fail_closed_for(route));

        let mut rules = Vec::new();
        for spec in &route.rules {
            // A rule with an invalid match is dropped as usual, but the status reports only the size.
            if let Ok(compiled) = compile_matches(route, spec, &action, input) {
                rules.extend(compiled);
            }
        }
        Self::oversized(rules, "its requests fail", input.namespace_bytes)
    }

    /// Compiles an oversized route that has no room even for its matches.
    pub(super) fn with_closed_hosts(route: &GatewayRoute, input: &GatewayReconcileInput<'_>) -> Self {
        let mut rule = RouteRule::catch_all(RuleAction::fail_closed_for(route));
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
            rejection: Some(Condition::not_accepted(TOO_LARGE, message.clone())),
            resolved: Condition::unresolved(TOO_LARGE, message.clone()),
            partially_invalid: None,
            services: BTreeSet::new(),
            backends: Vec::new(),
            refusal: Some(WarningEvent::new(TOO_LARGE, message)),
            closes_hosts: false,
        }
    }
}

fn compile_action(
    route: &GatewayRoute,
    rule: &HttpRule,
    resolver: &mut BackendResolver<'_>,
) -> Result<RuleAction, RuleError> {
    // Access annotations are not enforced on routes, so they make every rule fail closed.
    if let Some(key) = find_access_annotation(&route.metadata) {
        return Err(RuleError::UnsupportedAnnotation(key.to_owned()));
    }
    RuleAction::new(route, rule, resolver)
}

/// Returns one [`RouteRule`] for each match of a rule. A rule without matches applies to all requests.
fn compile_matches(
    route: &GatewayRoute,
    rule: &HttpRule,
    action: &Arc<RuleAction>,
    input: &GatewayReconcileInput<'_>,
) -> Result<Vec<Arc<RouteRule>>, RuleError> {
    let match_all = [HttpMatch::default()];
    let matches = if rule.matches.is_empty() { &match_all[..] } else { &rule.matches };

    matches
        .iter()
        .map(|spec| RouteRule::new(route.namespace(), spec, action, input.pattern).map(Arc::new))
        .collect()
}
