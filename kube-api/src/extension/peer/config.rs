//! The settings of the peer proxy.

use std::net::SocketAddr;

/// Settings for forwarding requests to other API servers on the same store; see
/// [`Builder::peer_proxy`](crate::Builder::peer_proxy).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerProxyConfig {
    /// The CAs that verify the peers' serving certificates for `kubernetes.default.svc`, as PEM.
    pub ca_pem: String,
    /// The address at which peers reach this server. Default: [`Config::advertise_address`](crate::Config::advertise_address)
    /// and its port.
    pub advertise_address: Option<SocketAddr>,
}

impl PeerProxyConfig {
    /// Creates the default settings for peers whose certificates these CAs have signed.
    pub fn new(ca_pem: impl Into<String>) -> Self {
        Self { ca_pem: ca_pem.into(), advertise_address: None }
    }
}
