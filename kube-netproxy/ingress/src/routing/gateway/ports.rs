//! Determines the sockets on which a Gateway listener can be served.

use std::collections::HashMap;

use kube_ctrl_informer::Key;

use super::service::GatewayService;
use super::status::Condition;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::resources::gateway_api::{
    GatewayApiSpec, GatewaySpec, GrpcRouteSpec, HttpRouteSpec, Listener, TcpRouteSpec, TlsRouteSpec,
    UdpRouteSpec,
};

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
    pub(super) fn route_kinds(&self) -> &'static [&'static str] {
        match self.protocol.as_str() {
            "HTTP" | "HTTPS" => &[HttpRouteSpec::KIND, GrpcRouteSpec::KIND],
            "TLS" => &[TlsRouteSpec::KIND],
            "TCP" => &[TcpRouteSpec::KIND],
            "UDP" => &[UdpRouteSpec::KIND],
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
}

/// Returns the sockets for a listener: its Gateway's dedicated address, and the shared socket if it serves
/// HTTP on that port. Returns a false `Accepted` condition if there are none.
pub(super) fn listener_keys_for(
    listener: &Listener,
    dedicated: Option<&Key>,
    ports: SharedListenerPorts,
) -> Result<Vec<ListenerKey>, Condition> {
    let name = &listener.protocol;
    let not_accepted = |reason, message: String| Condition::new_false("Accepted", reason, message);
    let Some(protocol) = listener.socket_protocol() else {
        return Err(not_accepted("UnsupportedProtocol", format!("protocol {name} is not supported")));
    };
    let shared = match name.as_str() {
        "HTTP" => ports.http,
        "HTTPS" if listener.terminates_tls() => ports.https,
        "HTTPS" => return Err(not_accepted("UnsupportedValue", "passthrough needs the protocol TLS".into())),
        _ => None,
    };
    let port =
        u16::try_from(listener.port).map_err(|error| not_accepted("PortUnavailable", error.to_string()))?;
    let owners = [dedicated.cloned().map(Some), (shared == Some(port)).then_some(None)];
    let keys: Vec<_> =
        owners.into_iter().flatten().map(|gateway| ListenerKey { gateway, port, protocol }).collect();
    let message = match shared {
        _ if !keys.is_empty() => return Ok(keys),
        Some(port) => format!("{name} is only served on port {port}"),
        None => format!("{name} is only served on a Gateway with an address of its own"),
    };
    Err(not_accepted("PortUnavailable", message))
}

/// Returns the listener's `Conflicted` condition, based on the other listeners of its Gateway.
pub(super) fn conflict_condition(gateway: &GatewaySpec, listener: &Listener) -> Condition {
    let transport = |listener: &Listener| listener.socket_protocol().map(SocketProtocol::transport);
    let same_port = || {
        let all = gateway.listeners.iter().filter(|other| transport(other).is_some());
        all.filter(|other| other.port == listener.port && transport(other) == transport(listener))
    };
    let (reason, what) = match () {
        () if same_port().any(|other| other.socket_protocol() != listener.socket_protocol()) => {
            ("ProtocolConflict", "another protocol")
        }
        () if same_port().filter(|other| other.hostname == listener.hostname).count() > 1 => {
            ("HostnameConflict", "hostname")
        }
        () => return Condition::new_false("Conflicted", "NoConflicts", ""),
    };
    let message = format!("another listener of this Gateway has the same port and {what}");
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
        for service in services {
            for listener in waiting_listeners(service) {
                if has_port(service, &listener) {
                    self.grant(service, listener, self.capacity.div_ceil(2));
                }
            }
        }
    }

    fn grant_new(&mut self, services: &mut [&mut GatewayService]) {
        for service in services {
            for listener in waiting_listeners(service) {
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
        let mut service = GatewayService::new(&from_value(gateway).unwrap(), &|_, _| (None, Vec::new()));

        let listener = ListenerKey { gateway: None, port, protocol: SocketProtocol::Tcp };
        let ports = json!([{"name": listener.port_name(), "port": port}]);
        let stored = json!({"spec": {"type": "LoadBalancer", "ports": ports}});
        let slice = json!({"metadata": {"name": service.key.name}, "addressType": "IPv4", "ports": ports});
        service.current =
            (Some(Arc::new(from_value(stored).unwrap())), vec![Arc::new(from_value(slice).unwrap())]);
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
