//! Identifies the sockets on which the proxy listens.

use kube_ctrl_informer::Key;

/// Identifies a listening socket by its Gateway, client-facing port and protocol.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListenerKey {
    /// The Gateway whose dedicated address the socket is on; `None` for the shared sockets.
    pub(crate) gateway: Option<Key>,
    /// The port that clients connect to.
    pub(crate) port: u16,
    pub(crate) protocol: SocketProtocol,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SocketProtocol {
    Http,
    /// HTTPS and TLS listeners, which a connection's server name tells apart.
    Tls,
    Tcp,
    Udp,
}

/// The ports of the HTTP and HTTPS sockets that all Ingresses and Gateways share.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SharedListenerPorts {
    pub(crate) http: Option<u16>,
    pub(crate) https: Option<u16>,
}

impl ListenerKey {
    /// Returns the name of the socket's port in Services and EndpointSlices.
    pub(crate) fn port_name(&self) -> String {
        format!("port-{}{}", self.port, if self.protocol == SocketProtocol::Udp { "-udp" } else { "" })
    }
}

impl SocketProtocol {
    /// Returns the value of the metrics label `scheme`.
    pub(crate) fn scheme(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Tls => "https",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// Returns the protocol of the socket's Service port.
    pub(crate) fn transport(self) -> &'static str {
        if self == Self::Udp { "UDP" } else { "TCP" }
    }
}
