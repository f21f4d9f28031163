//! Network probes, for runtimes whose containers the kubelet cannot reach over the network.

/// An HTTP, TCP or gRPC probe, or an HTTP lifecycle hook, with its named port resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Probe {
    /// An `httpGet` action.
    Http {
        /// The container's port.
        port: u16,
        /// The URL path, including the leading slash.
        path: String,
    },
    /// A `tcpSocket` action.
    Tcp {
        /// The container's port.
        port: u16,
    },
    /// A `grpc` health check.
    Grpc {
        /// The container's port.
        port: u16,
        /// The gRPC service to check; empty for the server's overall health.
        service: String,
    },
}

/// The answer to a [`Probe`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The port accepted the connection, or the gRPC service is serving.
    Success,
    /// The container answered an HTTP request with this status code. A probe succeeds from 200 to 399, and a
    /// lifecycle hook with any code.
    HttpStatus(u16),
    /// The container did not answer or is not serving, for this reason, which appears in the pod's events.
    Failure(String),
}
