//! Connections from the API server to the kubelet: logs, exec, attach, port-forward.
//!
//! [`forward`] proxies a request to a kubelet over a connection that a [`NodeConnector`] opens.
//!
//! An upgrade request, to WebSocket or SPDY/3.1 only, becomes an opaque byte stream once the kubelet has responded with
//! 101 and the same protocol. A WebSocket that offers `SPDY/3.1+NAME.k8s.io`, as kubectl does for port-forward, is
//! terminated here, and the kubelet gets the SPDY in its messages; the API server passes it through to a node that
//! declares `ExtendWebSocketsToKubelet`. Any other response closes the caller's
//! connection, so that nothing pipelined behind the request can reach the kubelet: a kubelet's error is returned with
//! its message, and any other response becomes an error.
//!
//! Redirects are neither followed nor returned, because a kubelet has no legitimate reason to send one.
//!
//! Requests for pods and for other node ports are proxied unchanged, including upgrades, and so are their
//! responses. They are never sent to loopback, link-local or multicast addresses, which mean something
//! different on the API server's host than in the cluster.

mod address_filter;
mod forward;
mod insecure_tls;
mod proxy;
pub(crate) mod relay;
pub mod reverse;
mod target;
mod tcp;
mod tls;
mod tunnel;
mod upgrade;

use std::fmt;
use std::net::IpAddr;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use address_filter::{
    ProxyTargetError, is_allowed_proxy_target, resolve_proxy_target, resolve_proxy_targets,
};
pub use forward::forward;
pub(crate) use forward::{KubeletAcceptsWebSockets, NodeBody, strip_identity_headers};
pub(crate) use proxy::{proxy_request, proxy_request_with};
pub use target::Target;
pub(crate) use tcp::TcpConnector;
pub use tls::TlsConnector;
pub(crate) use upgrade::{TOKEN as TOKEN_PROTOCOL, is_asked as asks_for_upgrade, strip_token_subprotocol};

/// The address of a node's kubelet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// The node's name.
    pub name: String,
    /// An IP address or a host name.
    pub host: String,
    /// The kubelet's port.
    pub port: u16,
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A byte stream to a kubelet.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Opens connections to kubelets, pods and Services. [`TlsConnector`] dials them over the network; a
/// single-process cluster can return one end of a [`tokio::io::duplex`] instead.
///
/// Each connection carries one request. Dropping the future cancels the connection attempt.
///
/// Pass a connector to [`Builder::node_connector`](crate::Builder::node_connector). This one stands in for every
/// kubelet in a test:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use http::{Request, Response};
/// use http_body_util::BodyExt;
/// use hyper::{server::conn::http1, service::service_fn};
/// use hyper_util::rt::TokioIo;
/// use kube_api::node::{Connection, NodeAddress, NodeConnector, Target, forward};
/// use kube_api::{Body, async_trait};
///
/// #[derive(Debug)]
/// struct FakeKubelets;
///
/// #[async_trait]
/// impl NodeConnector for FakeKubelets {
///     async fn connect(&self, target: Target) -> std::io::Result<Box<dyn Connection>> {
///         let Target::Kubelet { .. } = target else { return Err(target.unsupported()) };
///         let (client, server) = tokio::io::duplex(4096);
///         let logs = service_fn(|_| async { Response::builder().body("started".to_owned()) });
///         tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), logs));
///         Ok(Box::new(client))
///     }
/// }
///
/// let node = NodeAddress { name: "worker".into(), host: "worker".into(), port: 10250 };
/// let response = forward(&FakeKubelets, &node, "/containerLogs/default/web/app", Request::new(Body::empty())).await?;
/// assert_eq!(response.into_body().collect().await?.to_bytes(), "started");
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait NodeConnector: Send + Sync + fmt::Debug {
    /// Connects to `target`.
    ///
    /// # Errors
    /// Any I/O error, and [`Target::unsupported`] for a target of a kind that the connector cannot reach. The message
    /// is shown to the API client.
    async fn connect(&self, target: Target) -> std::io::Result<Box<dyn Connection>>;

    /// Resolves a host name to IP addresses. The default implementation uses the system resolver.
    ///
    /// # Errors
    /// Fails if the host name does not resolve.
    async fn resolve(&self, host: &str) -> std::io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
    }
}

/// Makes a connector skip the verification of kubelet certificates.
#[derive(Debug)]
pub(crate) struct UnverifiedConnector<'c>(pub(crate) &'c dyn NodeConnector);

#[async_trait]
impl NodeConnector for UnverifiedConnector<'_> {
    async fn connect(&self, mut target: Target) -> std::io::Result<Box<dyn Connection>> {
        if let Target::Kubelet { verify, .. } = &mut target {
            *verify = false;
        }
        self.0.connect(target).await
    }
}

/// An error from proxying a request to a kubelet or another backend.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The kubelet could not be reached.
    #[error("error dialing backend: {node}: {source}")]
    Unreachable {
        /// The address that was dialed.
        node: NodeAddress,
        /// The connector's error.
        source: std::io::Error,
    },
    /// The connection to the kubelet failed before a response arrived.
    #[error("error sending request to {node}: {source}")]
    Broken {
        /// The kubelet's address.
        node: NodeAddress,
        /// The underlying HTTP error.
        source: hyper::Error,
    },
    /// The request path is not a valid URL path and query.
    #[error("{path:?} is not a path")]
    Path {
        /// The invalid path.
        path: String,
    },
    /// The client requested an invalid or unsupported protocol upgrade.
    #[error("unable to upgrade: {why}")]
    Upgrade {
        /// The reason why the upgrade request is rejected.
        why: &'static str,
    },
    /// The kubelet's response must not be forwarded: it is a redirect, an upgrade that was not requested, or
    /// a success without the requested upgrade.
    #[error("invalid response of {node}: status code {}", status.as_u16())]
    Answer {
        /// The kubelet's address.
        node: NodeAddress,
        /// The response's status code.
        status: http::StatusCode,
    },
}

#[cfg(test)]
mod tests;
