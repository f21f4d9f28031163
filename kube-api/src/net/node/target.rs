//! The destinations of a [`NodeConnector`](super::NodeConnector).

use std::net::SocketAddr;
use std::{fmt, io};

use super::{Connection, NodeAddress};

/// The destination of a connection.
#[non_exhaustive]
pub enum Target {
    /// A kubelet. The connection must be secured and authenticated.
    Kubelet {
        /// The kubelet's address.
        node: NodeAddress,
        /// Whether to verify its certificate. False for a log request that sets `insecureSkipTLSVerifyBackend`.
        verify: bool,
    },
    /// A kubelet behind its node's [tunnel](super::reverse). The stream is open, and must be secured and authenticated.
    Tunnel {
        /// The authenticated name of the node, which the kubelet's certificate must have.
        node: String,
        /// Whether to verify that certificate.
        verify: bool,
        /// The stream to the kubelet's port, before TLS.
        stream: Box<dyn Connection>,
    },
    /// A pod, a Service, or another port of a node.
    Address {
        /// The address to dial.
        address: SocketAddr,
        /// Whether to use TLS. The certificate is not verified, because there is no CA for pods.
        tls: bool,
    },
}

impl Target {
    /// Returns the error of a connector that cannot reach this kind of target.
    pub fn unsupported(&self) -> io::Error {
        let message = match self {
            Self::Kubelet { node, .. } => {
                format!("no node connector is configured to reach the kubelet at {node}")
            }
            Self::Tunnel { node, .. } => format!("this server cannot use the tunnel of node {node}"),
            Self::Address { address, .. } => format!("this server has no way to reach {address}"),
        };
        io::Error::new(io::ErrorKind::Unsupported, message)
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kubelet { node, verify } => {
                f.debug_struct("Kubelet").field("node", node).field("verify", verify).finish()
            }
            Self::Tunnel { node, verify, .. } => {
                f.debug_struct("Tunnel").field("node", node).field("verify", verify).finish_non_exhaustive()
            }
            Self::Address { address, tls } => {
                f.debug_struct("Address").field("address", address).field("tls", tls).finish()
            }
        }
    }
}
