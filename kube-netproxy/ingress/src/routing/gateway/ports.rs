//! Determines the sockets on which a Gateway listener can be served.

use std::collections::HashMap;

use kube_ctrl_informer::Key;

use super::route::RouteKind;
use super::service::GatewayService;
use super::status::Condition;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::resources::gateway_api::{GatewaySpec, Listener};

impl Listener {
    /// Returns `None` if the listener's protocol is not supported.
    fn socket_protocol(&self) -> Option<SocketProtocol> {
        match self.protocol.as_str() {
            "HTTP" => Some(SocketProtocol::Http),
            "HTTPS" | "TLS" => Some(SocketProtocol::Tls),
            "TCP" => Some(SocketProtocol::Tcp),
            "UDP" => Some(SocketProtocol::Udp),
            _ => None,
        }
    }

    /// Returns the route kinds that can attach to a listener of this protocol.
    pub(super) fn route_kinds(&self) -> &'static [RouteKind] {
        match self.protocol.as_str() {
            "HTTP" | "HTTPS" => &[RouteKind::Http, RouteKind::Grpc],
            "TLS" => &[RouteKind::Tls],
            "TCP" => &[RouteKind::Tcp],
            "UDP" => &[RouteKind::Udp],
            _ => &[],
        }
    }

    pub(super) fn is_http(&self) -> bool {
        matches!(self.protocol.as_str(), "HTTP" | "HTTPS")
    }

    pub(super) fn terminates_tls(&self) -> bool {
        let mode = self.tls.as_ref().and_then(|tls| tls.mode.as_deref());
        self.socket_protocol() == Some(SocketProtocol::Tls) && mode != Some("Passthrough")
    }

    /// Whether both listeners need the same TCP or UDP port. One with an unsupported protocol needs none.
    fn has_same_port(&self, other: &Self) -> bool {
        match (self.socket_protocol(), other.socket_protocol()) {
            (Some(ours), Some(theirs)) => self.port == other.port && ours.transport() == theirs.transport(),
            _ => false,
        }
    }
}

/// Returns the sockets for a listener: its Gateway's dedicated address, and the shared socket if it serves
/// HTTP on that port. Returns a false `Accepted` condition if there are none.
pub(super) fn listener_keys_for(
    listener: &Listener,
    dedicated: Option<&Key>,
    ports: SharedListenerPorts,
) -> Result<Vec<ListenerKey>, Condition> {
    let name = &listener.protocol;
    let Some(protocol) = listener.socket_protocol() else {
        return Err(Condition::not_accepted(
            "UnsupportedProtocol",
            format!("protocol {name} is not supported"),
        ));
    };
    let shared_port = match name.as_str() {
        "HTTP" => ports.http,
        "HTTPS" if listener.terminates_tls() => ports.https,
        "HTTPS" => {
            return Err(Condition::not_accepted("UnsupportedValue", "passthrough needs the protocol TLS"));
        }
        _ => None,
    };
    let port = u16::try_from(listener.port)
        .map_err(|error| Condition::not_accepted("PortUnavailable", error.to_string()))?;

    let mut keys = Vec::new();
    if let Some(gateway) = dedicated {
        keys.push(ListenerKey { gateway: Some(gateway.clone()), port, protocol });
    }
    if shared_port == Some(port) {
        keys.push(ListenerKey { gateway: None, port, protocol });
    }

    if keys.is_empty() {
        let message = match shared_port {
            Some(port) => format!("{name} is only served on port {port}"),
            None => format!("{name} is only served on a Gateway with an address of its own"),
        };
        return Err(Condition::not_accepted("PortUnavailable", message));
    }
    Ok(keys)
}

/// Returns the listener's `Conflicted` condition, based on the other listeners of its Gateway.
pub(super) fn conflict_condition(gateway: &GatewaySpec, listener: &Listener) -> Condition {
    let same_port: Vec<_> = gateway.listeners.iter().filter(|other| listener.has_same_port(other)).collect();
    if same_port.iter().any(|other| other.socket_protocol() != listener.socket_protocol()) {
        return conflicted("ProtocolConflict", "another protocol");
    }

    // The listener itself is among those on its port.
    if same_port.iter().filter(|other| other.hostname == listener.hostname).count() > 1 {
        return conflicted("HostnameConflict", "hostname");
    }
    Condition::new_false("Conflicted", "NoConflicts", "")
}

fn conflicted(reason: &'static str, detail: &str) -> Condition {
    let message = format!("another listener of this Gateway has the same port and {detail}");
    Condition { kind: "Conflicted", is_true: true, reason, message }
}

/// Fills [`GatewayService::granted`], from `capacity` ports. Earlier Services take precedence.
///
/// A listener gets no port before the API server has admitted it as a port of a LoadBalancer Service, so quotas
/// and admission policies apply. A namespace gets at most half of the ports that the others leave.
pub(super) fn grant_ports(
    services: &mut [&mut GatewayService],
    capacity: usize,
    is_open: &dyn Fn(&ListenerKey) -> bool,
) {
    let mut budget = PortBudget { capacity, free: capacity, held: HashMap::new() };
    budget.keep_existing(services, |_, listener| is_open(listener));
    // The slices show what the leader or an earlier process granted. They come second, since tenants may write them.
    budget.keep_existing(services, |service, listener| service.target_port(listener).is_some());
    budget.grant_new(services);
}

/// The dedicated ports of a node, which all namespaces share.
struct PortBudget {
    capacity: usize,
    free: usize,
    /// The number of ports of each namespace.
    held: HashMap<String, usize>,
}

impl PortBudget {
    /// Lets listeners keep their ports, even if other namespaces have grown since.
    fn keep_existing(
        &mut self,
        services: &mut [&mut GatewayService],
        has_port: impl Fn(&GatewayService, &ListenerKey) -> bool,
    ) {
        // This is the most that `grant_new` can have given a namespace, which it gets if no other has any port.
        let largest_share = self.capacity.div_ceil(2);

        for service in services {
            for listener in waiting_listeners(service) {
                if has_port(service, &listener) {
                    self.grant(service, listener, largest_share);
                }
            }
        }
    }

    fn grant_new(&mut self, services: &mut [&mut GatewayService]) {
        for service in services {
            for listener in waiting_listeners(service) {
                // A namespace that holds as many ports as are free has half of those that the others do not use.
                self.grant(service, listener, self.free);
            }
        }
    }

    fn grant(&mut self, service: &mut GatewayService, listener: ListenerKey, namespace_limit: usize) {
        let held = self.held.entry(service.key.namespace.clone()).or_default();
        if *held < namespace_limit && self.free > 0 {
            service.granted.insert(listener);
            *held += 1;
            self.free -= 1;
        }
    }
}

/// Returns the admitted listeners that have no port yet.
fn waiting_listeners(service: &GatewayService) -> Vec<ListenerKey> {
    let admitted = service.listeners.keys().filter(|listener| service.is_admitted(listener));
    admitted.filter(|listener| !service.granted.contains(listener)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{from_value, json};

    use super::*;

    /// Builds a Service with one admitted listener, for which its slice names a port.
    fn published_service(namespace: &str, port: u16) -> GatewayService {
        let metadata = json!({"namespace": namespace, "name": "g"});
        let gateway = json!({"metadata": metadata, "spec": {"gatewayClassName": "ours", "listeners": []}});
        let mut service = GatewayService::new(&from_value(gateway).unwrap(), &|_, _| Default::default());

        let listener = ListenerKey { gateway: None, port, protocol: SocketProtocol::Tcp };
        let ports = json!([{"name": listener.port_name(), "port": port}]);
        let stored = json!({"spec": {"type": "LoadBalancer", "ports": ports}});
        let slice = json!({"metadata": {"name": service.key.name}, "addressType": "IPv4", "ports": ports});
        service.stored_service = Some(Arc::new(from_value(stored).unwrap()));
        service.stored_slice = Some(Arc::new(from_value(slice).unwrap()));
        service.listeners.entry(listener).or_default();
        service
    }

    #[test]
    fn port_in_slice_displaces_no_open_socket() {
        let mut claimant = published_service("a", 1);
        let mut listening = published_service("b", 2);
        grant_ports(&mut [&mut claimant, &mut listening], 1, &|listener| listener.port == 2);
        assert_eq!((claimant.granted.len(), listening.granted.len()), (0, 1));
    }
}
