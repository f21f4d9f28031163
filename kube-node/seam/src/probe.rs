//! Network probes, for runtimes whose containers have no network to dial.

/// An HTTP, TCP or gRPC probe, or an HTTP lifecycle hook, with its named port resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Probe {
    /// `httpGet`.
    Http {
        /// The container's port.
        port: u16,
        /// The path, with its leading slash.
        path: String,
    },
    /// `tcpSocket`.
    Tcp {
        /// The container's port.
        port: u16,
    },
    /// `grpc`.
    Grpc {
        /// The container's port.
        port: u16,
        /// The service that is asked about; empty for the server.
        service: String,
    },
}
