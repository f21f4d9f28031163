//! Determines the sockets on which a Gateway listener can be served.

use kube_ctrl_informer::Key;

use super::objects::{GatewaySpec, Listener};
use super::status::Condition;
use super::table::ListenerKey;

/// The ports of the HTTP and HTTPS sockets that all Ingresses and Gateways share.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SharedListenerPorts {
    pub(crate) http: Option<u16>,
    pub(crate) https: Option<u16>,
}

pub(super) fn is_http(listener: &Listener) -> bool {
    matches!(listener.protocol.as_str(), "HTTP" | "HTTPS")
}

/// Returns the sockets for a listener: its Gateway's dedicated address, and the shared socket if the ports
/// match. Returns a false `Accepted` condition if there are none.
pub(super) fn listener_keys_for(
    listener: &Listener,
    dedicated: Option<&Key>,
    ports: SharedListenerPorts,
) -> Result<Vec<ListenerKey>, Condition> {
    let (protocol, not_accepted) =
        (&listener.protocol, |reason, message: String| Condition::new_false("Accepted", reason, message));
    if !is_http(listener) {
        return Err(not_accepted("UnsupportedProtocol", format!("protocol {protocol} is not supported")));
    }
    if listener.tls.as_ref().and_then(|tls| tls.mode.as_deref()) == Some("Passthrough") {
        return Err(not_accepted("UnsupportedProtocol", "TLS passthrough is not supported".into()));
    }
    let port =
        u16::try_from(listener.port).map_err(|error| not_accepted("PortUnavailable", error.to_string()))?;
    let is_encrypted = protocol == "HTTPS";
    let shared = if is_encrypted { ports.https } else { ports.http };
    let owners = [dedicated.cloned().map(Some), (shared == Some(port)).then_some(None)];
    let keys: Vec<_> =
        owners.into_iter().flatten().map(|gateway| ListenerKey { gateway, port, is_encrypted }).collect();
    match shared {
        _ if !keys.is_empty() => Ok(keys),
        Some(port) => {
            Err(not_accepted("PortUnavailable", format!("{protocol} is only served on port {port}")))
        }
        None => Err(not_accepted("PortUnavailable", format!("{protocol} is not served by this proxy"))),
    }
}

/// Returns the listener's `Conflicted` condition, based on the other listeners of its Gateway.
pub(super) fn conflict_condition(gateway: &GatewaySpec, listener: &Listener) -> Condition {
    let same_port = || gateway.listeners.iter().filter(|other| other.port == listener.port && is_http(other));
    let (reason, what) = match () {
        () if same_port().any(|other| other.protocol != listener.protocol) => {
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
