//! Where a listener can be served.

use kube_ctrl_informer::Key;

use super::objects::{GatewaySpec, Listener};
use super::status::Condition;
use super::table::Door;

/// The ports of the sockets that all share.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Ports {
    pub(crate) http: Option<u16>,
    pub(crate) https: Option<u16>,
}

pub(super) fn speaks_http(listener: &Listener) -> bool {
    matches!(listener.protocol.as_str(), "HTTP" | "HTTPS")
}

/// At its Gateway's own address, and at the shared socket if it names that one's port; or why nowhere.
pub(super) fn doors(wanted: &Listener, own: Option<&Key>, ports: Ports) -> Result<Vec<Door>, Condition> {
    let (protocol, no) =
        (&wanted.protocol, |reason, message: String| Condition::no("Accepted", reason, message));
    if !speaks_http(wanted) {
        return Err(no("UnsupportedProtocol", format!("protocol {protocol} is not supported")));
    }
    if wanted.tls.as_ref().and_then(|tls| tls.mode.as_deref()) == Some("Passthrough") {
        return Err(no("UnsupportedProtocol", "TLS passthrough is not supported".into()));
    }
    let port = u16::try_from(wanted.port).map_err(|error| no("PortUnavailable", error.to_string()))?;
    let is_encrypted = protocol == "HTTPS";
    let shared = if is_encrypted { ports.https } else { ports.http };
    let places = [own.cloned().map(Some), (shared == Some(port)).then_some(None)];
    let doors: Vec<_> =
        places.into_iter().flatten().map(|gateway| Door { gateway, port, is_encrypted }).collect();
    match shared {
        _ if !doors.is_empty() => Ok(doors),
        Some(port) => Err(no("PortUnavailable", format!("{protocol} is only served on port {port}"))),
        None => Err(no("PortUnavailable", format!("{protocol} is not served by this proxy"))),
    }
}

/// Whether another listener of its Gateway is in its way.
pub(super) fn conflict(gateway: &GatewaySpec, wanted: &Listener) -> Condition {
    let beside = || gateway.listeners.iter().filter(|other| other.port == wanted.port && speaks_http(other));
    let (reason, what) = match () {
        () if beside().any(|other| other.protocol != wanted.protocol) => {
            ("ProtocolConflict", "another protocol")
        }
        () if beside().filter(|other| other.hostname == wanted.hostname).count() > 1 => {
            ("HostnameConflict", "hostname")
        }
        () => return Condition::no("Conflicted", "NoConflicts", ""),
    };
    let message = format!("another listener of this Gateway has the same port and {what}");
    Condition { kind: "Conflicted", holds: true, reason, message }
}
