//! The routes of TLS, TCP and UDP listeners.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use super::action::RuleAction;
use crate::backends::backend::Backend;
use crate::protocol::host::matching_host_keys;

/// The routes of one TLS, TCP or UDP listener.
#[derive(Debug, Default)]
pub(super) struct StreamListener {
    pub(super) terminates_tls: bool,
    /// The action of the oldest route for each hostname. TCP and UDP routes have the empty hostname.
    routes: HashMap<String, Arc<RuleAction>>,
}

/// How a connection or UDP flow is served.
#[derive(Debug)]
pub(crate) enum StreamRoute {
    /// The connection belongs to an HTTPS listener.
    Http,
    /// No route matches.
    Refused,
    Relay(StreamRule),
}

/// The backends of a TLSRoute, TCPRoute or UDPRoute.
#[derive(Debug)]
pub(crate) struct StreamRule {
    pub(crate) terminates_tls: bool,
    action: Arc<RuleAction>,
}

impl StreamListener {
    /// Adds a route unless the hostname has one, so routes must be added oldest first.
    pub(super) fn add(&mut self, host: &str, action: &Arc<RuleAction>) {
        self.routes.entry(host.to_owned()).or_insert_with(|| action.clone());
    }

    pub(super) fn find(&self, server_name: &str) -> StreamRoute {
        match matching_host_keys(server_name).find_map(|name| self.routes.get(name)) {
            Some(action) => {
                StreamRoute::Relay(StreamRule { terminates_tls: self.terminates_tls, action: action.clone() })
            }
            None => StreamRoute::Refused,
        }
    }
}

impl StreamRule {
    /// Picks the backend for the next connection by weight. Returns `None` for the share of an invalid one.
    pub(crate) fn pick_backend(&self) -> Option<&Backend> {
        self.action.pick_backend()?.backend.as_deref()
    }

    /// Whether the rule still sends traffic to `endpoint`.
    pub(crate) fn has_endpoint(&self, endpoint: SocketAddr) -> bool {
        let weighted = self.action.backends.iter().filter(|target| target.weight > 0);
        weighted
            .filter_map(|target| target.backend.as_ref())
            .any(|backend| backend.endpoints.contains(&endpoint))
    }
}
