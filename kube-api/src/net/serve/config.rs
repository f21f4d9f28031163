use std::sync::Arc;
use std::time::Duration;

use kube_shared_base::memory_limit;
use tokio::sync::watch;

use super::FrontProxies;

/// The machine's memory for each connection that is allowed by default. An idle one takes about an eighth of that.
const MEMORY_PER_CONNECTION: u64 = 256 << 10;
/// The ratio of the machine's memory to a socket's unsent bytes.
const UNSENT_BYTES_DIVISOR: u64 = 4096;
/// The ratio of the machine's memory to that for large request headers.
const HEADER_MEMORY_DIVISOR: u64 = 16;
/// The ratio of all connections to those of one address.
const PEER_SHARE_DIVISOR: usize = 4;

/// The largest defaults, however much memory the machine has.
const CONNECTIONS_CAP: u64 = 30_000;
const PEER_CONNECTIONS_CAP: usize = 2_500;
const UNSENT_BYTES_CAP: u64 = 1 << 30;

/// Connection limits, timeouts and TLS settings. The limits keep one client from exhausting the server.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServeConfig {
    /// The maximum number of open connections. At the limit, an idle connection is closed to admit a new one;
    /// if none is idle, new connections wait in the kernel's backlog. Default: 30,000, which is six for each
    /// of 5,000 nodes, or 4 for each MiB of the machine's memory if that is less.
    pub max_connections: usize,
    /// The maximum number of open connections per IPv4 address or IPv6 /64. At the limit, a new connection
    /// replaces an idle one, or is closed if none is idle. Raise the limit if many clients share one address.
    /// Default: 2,500, or a quarter of the default for `max_connections` if that is less.
    pub max_connections_per_peer: usize,
    /// The maximum bytes that the kernel buffers for a client that is not reading, on Linux. They count against the
    /// memory of the process's cgroup. Default: 256 for each MiB of the machine's memory.
    pub max_unsent_bytes: u32,
    /// The timeout for the TLS handshake. Default: 10 seconds.
    pub handshake_timeout: Duration,
    /// The timeout for a connected client to send the headers of its first request. Default: 30 seconds.
    pub header_timeout: Duration,
    /// The idle timeout, measured from the end of a response until the next request's headers are complete.
    /// Watches, followed logs and exec sessions are exempt. A finite response is aborted if the client reads
    /// none of it for this long. Default: 90 seconds, as upstream.
    pub idle_timeout: Duration,
    /// The maximum size of a request's headers in bytes, for HTTP/1.1 and HTTP/2; at least 8 KiB. The URL is
    /// limited to 64 KiB regardless. Default: 1 MiB, as upstream.
    pub max_header_bytes: u32,
    /// The memory for all request headers of more than 16 KiB, in bytes; at least 16 times `max_header_bytes`. One
    /// address may take half. Beyond that, the request gets 429 or its connection is closed. Default: a 16th of the
    /// machine's memory.
    pub max_total_header_bytes: usize,
    /// The maximum number of in-flight requests on one HTTP/2 connection. Default: 250.
    pub max_concurrent_streams: u32,
    /// The interval between pings to a silent HTTP/2 client, also during a watch. Default: 30 seconds.
    pub ping_interval: Duration,
    /// The timeout for the response to an HTTP/2 ping. Default: 20 seconds.
    pub ping_timeout: Duration,
    /// The interval between TCP keepalive probes on a silent connection. Default: 30 seconds.
    pub tcp_keepalive: Duration,
    /// The grace period for in-flight requests after shutdown, after which watches are terminated. Default: 2
    /// seconds.
    pub drain: Duration,
    /// The front proxies, which may pass the user's identity in request headers; the service decides which
    /// headers to trust. Requires the TLS configuration from [`FrontProxies::tls_config`]. Default: none.
    pub front_proxies: Option<FrontProxies>,
    /// A reloadable TLS configuration for new connections, which overrides the one passed to
    /// [`super::serve`]. [`super::TlsFiles`] provides one. Default: none.
    pub tls: Option<watch::Receiver<Arc<rustls::ServerConfig>>>,
    /// The reloadable client CA in PEM, for publishing to aggregated API servers. It has no effect on connections.
    /// [`super::TlsFiles`] provides one. Default: none.
    pub client_ca: Option<watch::Receiver<Arc<str>>>,
}

// The values in the watch channels are replaced atomically, so a panic cannot leave them half updated.
impl std::panic::UnwindSafe for ServeConfig {}
impl std::panic::RefUnwindSafe for ServeConfig {}

impl Default for ServeConfig {
    fn default() -> Self {
        Self::for_memory(memory_limit())
    }
}

impl ServeConfig {
    fn for_memory(bytes: u64) -> Self {
        let max_connections = (bytes / MEMORY_PER_CONNECTION).min(CONNECTIONS_CAP) as usize;
        Self {
            max_connections,
            max_connections_per_peer: (max_connections / PEER_SHARE_DIVISOR).min(PEER_CONNECTIONS_CAP),
            max_unsent_bytes: (bytes / UNSENT_BYTES_DIVISOR).min(UNSENT_BYTES_CAP) as u32,
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(90),
            max_header_bytes: 1024 * 1024,
            max_total_header_bytes: usize::try_from(bytes / HEADER_MEMORY_DIVISOR).unwrap_or(usize::MAX),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_follow_the_machines_memory() {
        for (mebibytes, expected) in [(512, (2048, 512, 128 << 10)), (8192, (30_000, 2_500, 2 << 20))] {
            let config = ServeConfig::for_memory(mebibytes << 20);
            assert_eq!(
                (config.max_connections, config.max_connections_per_peer, config.max_unsent_bytes),
                expected
            );
        }
    }
}
