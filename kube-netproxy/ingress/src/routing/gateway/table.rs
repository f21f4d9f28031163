//! The Gateway routing tables, which find the rule that matches a request.
//!
//! A lookup narrows down by socket, by the namespace of the Gateways, by listener hostname and by route hostname. Only
//! the most specific listener for a host is searched, but within it all matching route hostnames are.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::action::ActionKind;
use super::rule::{RequestAttributes, RouteRule, RulePrecedence};
use super::stream_table::{StreamListener, StreamRoute};
use crate::protocol::host::matching_host_keys;
use crate::protocol::listener_key::ListenerKey;
use crate::protocol::path::path_interpretations;

/// The rules of all Gateways, keyed by socket and by Gateway namespace.
#[derive(Debug, Default)]
pub(crate) struct GatewayRoutingTables(BTreeMap<ListenerKey, HashMap<String, RulesByListenerHostname>>);

/// Rules keyed by listener hostname. A wildcard is stored without its `*`, and a missing hostname as the
/// empty string.
#[derive(Debug, Default)]
pub(super) struct RulesByListenerHostname {
    /// All listeners, with their HTTP rules.
    listeners: HashMap<String, RulesByHost>,
    /// The TLS, TCP and UDP listeners among them.
    streams: HashMap<String, StreamListener>,
}

/// Rules keyed by route hostname, in order of precedence.
type RulesByHost = HashMap<String, Vec<RankedRule>>;

#[derive(Debug)]
struct RankedRule {
    precedence: RulePrecedence,
    rule: Arc<RouteRule>,
}

impl GatewayRoutingTables {
    pub(super) fn table_mut(
        &mut self,
        listener_key: &ListenerKey,
        namespace: &str,
    ) -> &mut RulesByListenerHostname {
        self.0.entry(listener_key.clone()).or_default().entry(namespace.to_owned()).or_default()
    }

    /// Finds the route rule for a request, among the Gateways of `namespace`.
    pub(crate) fn find(
        &self,
        listener_key: &ListenerKey,
        namespace: &str,
        request: &RequestAttributes<'_>,
    ) -> Option<Arc<RouteRule>> {
        let table = self.table(listener_key, namespace)?;
        let rule = table.find_closed(request).or_else(|| table.find(request));

        // On the shared socket, a request that no rule matches may still be meant for an Ingress.
        if table.is_misdirected(request) && (rule.is_some() || listener_key.gateway.is_some()) {
            return Some(Arc::new(RouteRule::misdirected()));
        }
        rule
    }

    /// Returns the route hostname by which a rule that was [found](Self::find) serves `host`, or `None` if it belongs
    /// to no route.
    pub(crate) fn hostname_of<'h>(
        &self,
        listener_key: &ListenerKey,
        namespace: &str,
        host: &'h str,
        rule: &Arc<RouteRule>,
    ) -> Option<&'h str> {
        let hosts = self.table(listener_key, namespace)?.rules_for(host)?;
        matching_host_keys(host).find(|name| {
            hosts.get(*name).is_some_and(|rules| rules.iter().any(|ranked| Arc::ptr_eq(&ranked.rule, rule)))
        })
    }

    /// Whether a dedicated socket has TLS, TCP or UDP listeners.
    pub(crate) fn has_stream_listeners(&self, listener_key: &ListenerKey) -> bool {
        self.dedicated_table(listener_key).is_some_and(|table| !table.streams.is_empty())
    }

    /// Finds the route for a connection or UDP flow on a dedicated socket. `server_name` is empty without SNI.
    pub(crate) fn find_stream(&self, listener_key: &ListenerKey, server_name: &str) -> StreamRoute {
        let Some(table) = self.dedicated_table(listener_key) else { return StreamRoute::Refused };
        let Some(listener) = table.listener_for(server_name) else { return StreamRoute::Refused };

        // HTTPS and TLS listeners can share a port.
        match table.streams.get(listener) {
            Some(stream_listener) => stream_listener.find(server_name),
            None => StreamRoute::Http,
        }
    }

    fn table(&self, listener_key: &ListenerKey, namespace: &str) -> Option<&RulesByListenerHostname> {
        self.0.get(listener_key)?.get(namespace)
    }

    fn dedicated_table(&self, listener_key: &ListenerKey) -> Option<&RulesByListenerHostname> {
        let gateway = listener_key.gateway.as_ref()?;
        self.table(listener_key, &gateway.namespace)
    }
}

impl RulesByListenerHostname {
    /// Registers a listener, so that less specific listeners do not serve its hosts.
    pub(super) fn add_listener(&mut self, listener: &str) {
        self.listeners.entry(listener.to_owned()).or_default();
    }

    /// Registers a listener that fails all of its requests.
    pub(super) fn add_failing_listener(&mut self, listener: &str) {
        let rule = RouteRule::fail_closed();
        self.add(listener, listener, rule.precedence(None, String::new()), Arc::new(rule));
    }

    /// Adds a rule for the route hostname `host` to the listener with the hostname `listener`.
    pub(super) fn add(
        &mut self,
        listener: &str,
        host: &str,
        precedence: RulePrecedence,
        rule: Arc<RouteRule>,
    ) {
        let hosts = self.listeners.entry(listener.to_owned()).or_default();
        let rules = hosts.entry(host.to_owned()).or_default();

        // Rules with equal precedence keep their order within the route.
        let index = rules.partition_point(|other| other.precedence <= precedence);
        rules.insert(index, RankedRule { precedence, rule });
    }

    /// Puts a catch-all before all rules of a hostname, unless it has one. With its own precedence, it would lose to the
    /// very rules that it must keep requests from.
    pub(super) fn close_host(&mut self, listener: &str, host: &str, rule: Arc<RouteRule>) {
        let first = self.listeners.get(listener).and_then(|hosts| hosts.get(host)?.first());
        if first.is_none_or(|first| first.precedence != RulePrecedence::HIGHEST) {
            self.add(listener, host, RulePrecedence::HIGHEST, rule);
        }
    }

    pub(super) fn stream_listener(&mut self, listener: &str) -> &mut StreamListener {
        self.streams.entry(listener.to_owned()).or_default()
    }

    /// Returns the hostname of the most specific listener for a host.
    fn listener_for<'h>(&self, host: &'h str) -> Option<&'h str> {
        matching_host_keys(host).find(|name| self.listeners.contains_key(*name))
    }

    /// Returns the rules of the most specific listener for a host.
    fn rules_for(&self, host: &str) -> Option<&RulesByHost> {
        matching_host_keys(host).find_map(|name| self.listeners.get(name))
    }

    /// Whether a request's host belongs to another listener than the server name of its connection.
    fn is_misdirected(&self, request: &RequestAttributes<'_>) -> bool {
        let Some(server_name) = request.server_name else { return false };
        if server_name == request.host {
            return false;
        }

        self.listener_for(request.host)
            .is_some_and(|listener| Some(listener) != self.listener_for(server_name))
    }

    fn find(&self, request: &RequestAttributes<'_>) -> Option<Arc<RouteRule>> {
        let hosts = self.rules_for(request.host)?;
        let mut rules = matching_host_keys(request.host).filter_map(|name| hosts.get(name)).flatten();
        rules.find(|ranked| ranked.rule.matches(request)).map(|ranked| ranked.rule.clone())
    }

    /// Finds a rule that fails closed for any normalized form of the request's path. An unusual spelling must not
    /// bypass such a rule.
    fn find_closed(&self, request: &RequestAttributes<'_>) -> Option<Arc<RouteRule>> {
        for path in &path_interpretations(request.path) {
            if let Some(rule) = self.find(&RequestAttributes { path, ..*request })
                && rule.action.kind == ActionKind::FailClosed
            {
                return Some(rule);
            }
        }
        None
    }
}

/// Returns the intersection of a listener's and a route's hostname, which is the narrower one if they overlap.
pub(super) fn intersect_hostnames(listener: &str, route: &str) -> Option<String> {
    if covers(listener, route) {
        Some(route.to_owned())
    } else if covers(route, listener) {
        Some(listener.to_owned())
    } else {
        None
    }
}

/// Whether the hostname `wide` matches every host that `narrow` does. An empty hostname matches all hosts.
fn covers(wide: &str, narrow: &str) -> bool {
    wide.is_empty() || wide == narrow || (wide.starts_with('.') && narrow.ends_with(wide))
}
