use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::FrontProxies;

/// Limits that keep one client from taking everything.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServeConfig {
    /// Connections at once. When there are so many, one without a request gives up its place to the next; more wait in the kernel's
    /// queue while every one has a request. Default: 30,000, which is six for each of 5,000 nodes.
    pub max_connections: usize,
    /// Connections at once from one address, or from one /64 of IPv6. The next one takes the place of one without a request, and is
    /// closed while every one has a request. Raise it where many clients come through one address. Default: 2,500.
    pub max_connections_per_peer: usize,
    /// The longest a TLS handshake may take. Default: 10 seconds.
    pub handshake_timeout: Duration,
    /// The longest a client may take, once connected, to send its first request's head. Default: 30 seconds.
    pub header_timeout: Duration,
    /// How long a connection stays without a request: from the end of an answer until the next head is there as a whole. A watch, a log
    /// that is followed and an exec session last as long as they last; an answer that has an end is over when the client reads nothing of
    /// it for so long. Default: 90 seconds, as upstream.
    pub idle_timeout: Duration,
    /// The largest head of a request, in bytes (HTTP/1.1 and HTTP/2); at least 8 KiB. The address in it is at most 64 KiB long whatever
    /// this says. Default: 1 MiB, as upstream.
    pub max_header_bytes: u32,
    /// Requests in flight on one HTTP/2 connection. Default: 250.
    pub max_concurrent_streams: u32,
    /// A silent HTTP/2 client is asked so often whether it is there, also during a watch. Default: 30 seconds.
    pub ping_interval: Duration,
    /// The longest it may take to say so. Default: 20 seconds.
    pub ping_timeout: Duration,
    /// A silent TCP connection is asked so often whether the other end is there. Default: 30 seconds.
    pub tcp_keepalive: Duration,
    /// How long connections may finish their requests after the shutdown. Default: 2 seconds; watches are cut then.
    pub drain: Duration,
    /// Those who may say in headers for whom their requests are; the service decides what it believes. Their clients need the TLS
    /// configuration of [`FrontProxies::tls_config`]. Default: nobody.
    pub front_proxies: Option<FrontProxies>,
    /// The TLS configuration of new connections at any time, in the place of the one that [`super::serve`] is given; [`super::TlsFiles`]
    /// has one. Default: none.
    pub tls: Option<watch::Receiver<Arc<rustls::ServerConfig>>>,
    /// The client CA at any time, PEM, for [`Builder::client_authorities`](crate::Builder::client_authorities); it has no effect on
    /// connections. [`super::TlsFiles`] has one. Default: none.
    pub client_ca: Option<watch::Receiver<Arc<str>>>,
}

// What its channels hold is replaced as a whole, so that no panic leaves half of it.
impl std::panic::UnwindSafe for ServeConfig {}
impl std::panic::RefUnwindSafe for ServeConfig {}

impl Default for ServeConfig {
    fn default() -> Self {
        Self {
            max_connections: 30_000,
            max_connections_per_peer: 2_500,
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(90),
            max_header_bytes: 1024 * 1024,
            max_concurrent_streams: 250,
            ping_interval: Duration::from_secs(30),
            ping_timeout: Duration::from_secs(20),
            tcp_keepalive: Duration::from_secs(30),
            drain: Duration::from_secs(2),
            front_proxies: None,
            tls: None,
            client_ca: None,
        }
    }
}
