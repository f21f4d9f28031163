//! Settings, and what can be wrong with them.

use std::net::IpAddr;
use std::time::Duration;

use crate::Identity;

/// Settings of an [`IngressProxy`](crate::IngressProxy).
#[derive(Debug, Clone)]
pub struct Config {
    /// What `spec.controller` of the IngressClasses says that are served here. Default: `cluster.local/ingress`.
    pub controller: String,
    /// Whether Ingresses without any class are served too. Default: false.
    pub classless: bool,
    /// Whether Gateways are served too, whose classes name the same controller. The client then also has to read namespaces and the kinds of
    /// `gateway.networking.k8s.io`, and to write their status; a cluster may lack these kinds. Default: false.
    pub gateways: bool,
    /// An address of this machine that Services can lead to. With one, each Gateway gets an address of its own and may listen on any port.
    /// The client then also has to create, patch and delete Services and EndpointSlices, and no other proxy may serve the same
    /// controller. Default: none.
    pub gateway_endpoint: Option<IpAddr>,
    /// Whether the proxy's sockets at [`Config::gateway_endpoint`] are listed in the EndpointSlice `kube-system/cluster-ingress`, by which
    /// `kube-netproxy` takes them for a pod in network policies. Default: false.
    pub announce: bool,
    /// Where clients reach this proxy: told in each Ingress's status, and in each Gateway's. Default: none, nothing is told.
    pub addresses: Vec<IpAddr>,
    /// The certificate for names that no Ingress has one for. Default: none, such connections are refused.
    pub fallback: Option<Identity>,
    /// Connections at a time, WebSockets among them; more wait. Default: 4096.
    pub connections: usize,
    /// Bytes of a request's head. Default: 64 KiB.
    pub head_bytes: usize,
    /// Time for a TLS handshake, and for a request's head from the end of the one before. Default: 60 s.
    pub idle_timeout: Duration,
    /// Time for an endpoint to accept a connection. Default: 5 s.
    pub connect_timeout: Duration,
    /// Time for an endpoint to begin its answer; it begins anew if some of the request's body has passed in it. Default: 60 s.
    pub response_timeout: Duration,
    /// Time for requests under way to end after the shutdown. Default: 10 s.
    pub drain: Duration,
    /// Whether every request is told, at the level `info` of the target `ingress::access`. Default: true.
    pub access_log: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            controller: "cluster.local/ingress".into(),
            classless: false,
            gateways: false,
            gateway_endpoint: None,
            announce: false,
            addresses: Vec::new(),
            fallback: None,
            connections: 4096,
            head_bytes: 64 * 1024,
            idle_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(5),
            response_timeout: Duration::from_secs(60),
            drain: Duration::from_secs(10),
            access_log: true,
        }
    }
}

/// What went wrong.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A certificate or its key cannot be used; hand in another one.
    #[error("unusable certificate: {0}")]
    Certificate(String),
}
