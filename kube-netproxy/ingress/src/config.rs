//! The settings that the caller passes to the ingress proxy.

mod forwarded_port;
mod identity;
mod machine;
mod peers;

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;

pub use forwarded_port::ForwardedPort;
pub use identity::Identity;
pub use peers::{Peer, Peers};

/// Settings of an [`IngressProxy`](crate::IngressProxy).
#[derive(Debug, Clone)]
pub struct Config {
    /// The controller name: IngressClasses with this `spec.controller` are served. Default: `cluster.local/ingress`.
    pub controller: String,
    /// Whether Ingresses without any class are served too. Default: false.
    pub classless: bool,
    /// Whether Gateways whose GatewayClass names the same controller are served too. The client then also needs
    /// permission to read namespaces, the `gateway.networking.k8s.io` kinds and the ConfigMaps that BackendTLSPolicies
    /// name, and to update the status of those kinds; the cluster need not have these CRDs. Default: false.
    pub gateways: bool,
    /// A local address that Services can use as an endpoint. If set, each Gateway gets its own address and may listen
    /// on any port, also for TLS, TCP and UDP. Default: none.
    ///
    /// The client then also needs permission to create, patch and delete Services and EndpointSlices. No other proxy
    /// may use the same controller name, unless they are [peers](crate::IngressProxy::with_peers).
    pub gateway_endpoint: Option<IpAddr>,
    /// The port range for the Gateway sockets on [`Config::gateway_endpoint`]. Peers need a range that is
    /// free on all their nodes. Default: none, the kernel chooses.
    pub gateway_ports: Option<RangeInclusive<u16>>,
    /// Whether each TLS Secret in use is watched individually, for a client that may read only [the Secrets
    /// in use](crate::IngressProxy::secrets). Default: false, all TLS Secrets are watched.
    pub secrets_by_name: bool,
    /// Whether the proxy's sockets at [`Config::gateway_endpoint`] are published in the EndpointSlice
    /// `kube-system/cluster-ingress`, so that `kube-netproxy` treats them as a pod in network policies. Default: false.
    pub announce: bool,
    /// Whether `ExternalName` Services and hand-written EndpointSlices reach the pods of another namespace only if
    /// their NetworkPolicies or a ReferenceGrant admit the requesting namespace, and `auth-url` only if the policies admit
    /// that namespace or the proxy. The client needs permission to read NetworkPolicies and namespaces, and pods if a
    /// hand-written slice names one; without it, such backends are refused. Default: true.
    pub network_policies: bool,
    /// The pod and Service CIDRs. Within them, `auth-url` and `ExternalName` Services may reach only Services with a
    /// selector, and their pods.
    ///
    /// Default: none. With [`network_policies`](Self::network_policies), the proxy then takes the cluster IPs and the
    /// `podCIDRs` of the Nodes, which it needs permission to read. A network plugin may use other ranges, so once the
    /// cluster has a NetworkPolicy, every private address counts too, and any address if no `podCIDRs` are known. Set
    /// this field to reach such hosts outside the cluster.
    pub cluster_networks: Vec<IpNet>,
    /// The proxy's external addresses, published in the status of each Ingress and Gateway. Default: none, nothing is
    /// published.
    pub addresses: Vec<IpAddr>,
    /// The default certificate, for host names that no Ingress has a certificate for. Default: none, such connections
    /// are refused.
    #[doc(alias = "default_certificate")]
    pub fallback: Option<Identity>,
    /// The cluster's DNS domain, by which `auth-url` and `ExternalName` Services may name a Service. Default:
    /// `cluster.local`.
    pub cluster_domain: String,
    /// The CIDRs of proxies in front of this one. A request from there has the client address, scheme and port
    /// that its `X-Forwarded-*` headers state, and a connection may start with a PROXY protocol header. Default:
    /// none.
    pub trusted_proxies: Vec<IpNet>,
    /// Maximum concurrent connections, including WebSockets. At the limit the oldest ones are closed as soon as
    /// they are idle, and further ones wait for that. Each needs up to two file descriptors.
    ///
    /// Other limits follow from this one:
    /// - Half of the connections may belong to TCPRoutes and TLSRoutes, and there may be a quarter as many UDP flows.
    ///   Of either, one port may use half of the capacity that the other ports do not use.
    /// - HTTP connections to endpoints have the same limit, but at least 256. One endpoint may use half of the capacity
    ///   that the others do not use, and one namespace three quarters. Further requests get 503.
    ///
    /// Default: one for each 384 KiB of memory beyond the first 384 MiB, from 512 to 65,536, but at most a third of the
    /// open file limit.
    pub connections: usize,
    /// The estimated memory for the routes of one namespace's Ingresses, and again for its Gateway API routes, in bytes.
    /// Beyond it, the largest Ingresses and the newest routes are not served. Default: 1/32 of the memory, at most 256 MiB.
    pub namespace_bytes: usize,
    /// The node that the Events about [`Config::namespace_bytes`] name. Default: empty, they name none.
    pub node_name: String,
    /// Maximum size of a request head (request line and headers), in bytes. Default: 64 KiB.
    pub head_bytes: usize,
    /// Timeout for the TLS handshake, and for a request head, counted from the end of the previous request. A client
    /// that acknowledges no data or keepalive probe for this long is dropped too. Default: 60 s.
    pub idle_timeout: Duration,
    /// How long a connection of a TCPRoute or TLSRoute stays open without data. Default: 1 h.
    pub relay_idle_timeout: Duration,
    /// How long a client of a UDPRoute keeps its endpoint without a datagram in either direction. Default: 60 s.
    pub udp_idle_timeout: Duration,
    /// Timeout for connecting to an endpoint. Default: 5 s.
    pub connect_timeout: Duration,
    /// Timeout for an endpoint to start its response; it restarts if part of the request body was sent meanwhile.
    /// An upload that is being buffered, or that continues after the response, ends when it stalls for this long.
    /// Default: 60 s.
    pub response_timeout: Duration,
    /// Grace period for in-flight requests after shutdown. Default: 10 s.
    pub drain: Duration,
    /// Whether every request is logged, at level `info` with the target `ingress::access`. Default: true.
    pub access_log: bool,
}

impl Config {
    /// Whether the proxy derives the pod and Service CIDRs from the cluster, for which it watches the Nodes.
    pub(crate) fn learns_cluster_networks(&self) -> bool {
        self.network_policies && self.cluster_networks.is_empty()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            controller: "cluster.local/ingress".into(),
            classless: false,
            gateways: false,
            gateway_endpoint: None,
            gateway_ports: None,
            secrets_by_name: false,
            announce: false,
            network_policies: true,
            cluster_networks: Vec::new(),
            addresses: Vec::new(),
            fallback: None,
            cluster_domain: "cluster.local".into(),
            trusted_proxies: Vec::new(),
            connections: machine::default_connections(),
            namespace_bytes: machine::default_namespace_bytes(),
            node_name: String::new(),
            head_bytes: 64 * 1024,
            idle_timeout: Duration::from_secs(60),
            relay_idle_timeout: Duration::from_secs(3600),
            udp_idle_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(5),
            response_timeout: Duration::from_secs(60),
            drain: Duration::from_secs(10),
            access_log: true,
        }
    }
}
