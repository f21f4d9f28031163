//! The Gateway routing tables, which find the rule that matches a request.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kube_ctrl_informer::Key;

use super::rule::{RequestAttributes, RouteRule, RulePrecedence};
use crate::access::path_interpretations;

/// Identifies a listening socket by its Gateway, client-facing port and use of TLS.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListenerKey {
    /// The Gateway whose dedicated address the socket is on; `None` for the shared sockets.
    pub(crate) gateway: Option<Key>,
    /// The port that clients connect to.
    pub(crate) port: u16,
    pub(crate) is_encrypted: bool,
}

impl ListenerKey {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_encrypted { "https" } else { "http" }
    }
}

/// The rules of all Gateways, keyed by socket and by Gateway namespace.
#[derive(Debug, Default)]
pub(crate) struct GatewayRoutingTables(BTreeMap<ListenerKey, HashMap<String, RulesByListenerHostname>>);

/// Rules keyed by listener hostname. A wildcard is stored without its `*`, and a missing hostname as the
/// empty string.
#[derive(Debug, Default)]
pub(super) struct RulesByListenerHostname(HashMap<String, RulesByHost>);

/// Rules keyed by route hostname, in order of precedence.
type RulesByHost = HashMap<String, Vec<(RulePrecedence, Arc<RouteRule>)>>;

/// Converts a hostname to a routing table key: lower case, without a leading `*`.
pub(crate) fn host_key(host: &str) -> String {
    host.strip_prefix('*').unwrap_or(host).to_lowercase()
}

/// Returns the table keys that can match a host, most specific first: the host itself, its wildcards, then
/// the empty catch-all key.
pub(crate) fn matching_host_keys(host: &str) -> impl Iterator<Item = &str> {
    let wildcards = host.match_indices('.').filter_map(|(index, _)| host.get(index..));
    std::iter::once(host).filter(|host| !host.is_empty()).chain(wildcards).chain([""])
}

/// Returns the intersection of a listener's and a route's hostname. An empty hostname matches all hosts.
pub(super) fn intersect_hostnames(listener: &str, route: &str) -> Option<String> {
    let covers = |wide: &str, narrow: &str| {
        wide.is_empty() || wide == narrow || (wide.starts_with('.') && narrow.ends_with(wide))
    };
    match () {
        () if covers(listener, route) => Some(route.to_owned()),
        () if covers(route, listener) => Some(listener.to_owned()),
        () => None,
    }
}

impl RulesByListenerHostname {
    /// Registers a listener, so that less specific listeners do not serve its hosts.
    pub(super) fn add_listener(&mut self, listener: &str) {
        self.0.entry(listener.to_owned()).or_default();
    }

    /// Registers a listener that fails all of its requests.
    pub(super) fn add_failing_listener(&mut self, listener: &str) {
        let rule = RouteRule::fail_closed();
        self.add(listener, listener, rule.precedence(None, String::new()), Arc::new(rule));
    }

    pub(super) fn add(
        &mut self,
        listener: &str,
        host: &str,
        precedence: RulePrecedence,
        rule: Arc<RouteRule>,
    ) {
        let rules = self.0.entry(listener.to_owned()).or_default().entry(host.to_owned()).or_default();
        // Rules with equal precedence keep their order within the route.
        let index = rules.partition_point(|(other, _)| *other <= precedence);
        rules.insert(index, (precedence, rule));
    }

    fn find(&self, request: &RequestAttributes<'_>) -> Option<Arc<RouteRule>> {
        let hosts = matching_host_keys(request.host).find_map(|name| self.0.get(name))?;
        let mut rules = matching_host_keys(request.host).filter_map(|name| hosts.get(name)).flatten();
        rules.find(|(_, rule)| rule.matches(request)).map(|(_, rule)| rule.clone())
    }
}

impl GatewayRoutingTables {
    pub(super) fn table_mut(
        &mut self,
        listener_key: &ListenerKey,
        namespace: &str,
    ) -> &mut RulesByListenerHostname {
        self.0.entry(listener_key.clone()).or_default().entry(namespace.to_owned()).or_default()
    }

    /// Finds the route rule for a request. A rule with unsupported features rejects its requests, so it also
    /// matches the normalized request path: an unusual spelling must not bypass it.
    pub(crate) fn find(
        &self,
        listener_key: &ListenerKey,
        namespace: &str,
        request: &RequestAttributes<'_>,
    ) -> Option<Arc<RouteRule>> {
        let table = self.0.get(listener_key)?.get(namespace)?;
        let closed = |path: &String| {
            table.find(&RequestAttributes { path, ..*request }).filter(|rule| rule.action.fails_closed)
        };
        path_interpretations(request.path).iter().find_map(closed).or_else(|| table.find(request))
    }
}
