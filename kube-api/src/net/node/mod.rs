//! Connections from the API server to the kubelet: logs, exec, attach, port-forward.
//!
//! [`forward`] proxies a request to a kubelet over a connection that a [`NodeConnector`] opens.
//!
//! An upgrade request, to WebSocket or SPDY/3.1 only, becomes an opaque byte stream once the kubelet has responded with
//! 101 and the same protocol. A WebSocket that offers `SPDY/3.1+NAME.k8s.io`, as kubectl does for port-forward, is
//! terminated here: its messages tunnel SPDY, which is what the kubelet speaks. Any other response closes the caller's
//! connection, so that nothing pipelined behind the request can reach the kubelet: a kubelet's error is returned with
//! its message, and any other response becomes an error.
//!
//! Redirects are neither followed nor returned: a kubelet has no reason to redirect anybody.
//!
//! Requests for pods and for other ports of nodes are proxied unchanged, upgrades included, and so are the responses.
//! They are never sent to an address that means something else here than in the cluster: loopback, link-local,
//! multicast.

mod direct;
mod forward;
mod pass;
mod reach;
pub(crate) mod relay;
mod tls;
mod tunnel;
mod unchecked;
mod upgrade;

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use direct::Direct;
pub(crate) use forward::drop_identity;
pub use forward::{NodeBody, forward};
pub(crate) use pass::{carry, pass};
pub(crate) use reach::{is_reachable, reachable};
pub use tls::TlsConnector;
pub(crate) use upgrade::{TOKEN as TOKEN_PROTOCOL, drop_token, is_asked as asks_for_upgrade};

/// Where a node's kubelet listens.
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
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A byte stream to a kubelet.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Makes connections to kubelets, secured and authenticated as they want it. [`TlsConnector`] dials them; a cluster in one
/// process can hand out one end of a [`tokio::io::duplex`] instead.
///
/// A connection carries one request. Dropping the future abandons the attempt.
#[async_trait]
pub trait NodeConnector: Send + Sync + fmt::Debug {
    /// Connects to the agent at `node`.
    ///
    /// # Errors
    /// Any, with a text for the person who asked for the logs.
    async fn connect(&self, node: &NodeAddress) -> std::io::Result<Box<dyn Connection>>;

    /// Connects to something that is no agent: a pod, or another port of a node. `tls`: encrypted; nobody knows the certificates of pods, so
    /// that who answers is not checked. By default there is no way.
    ///
    /// # Errors
    /// Any, with a text for the person who asks.
    async fn dial(&self, address: SocketAddr, tls: bool) -> std::io::Result<Box<dyn Connection>> {
        let _ = tls;
        Err(std::io::Error::other(format!("this server has no way to reach {address}")))
    }

    /// The addresses of a host. By default the system is asked.
    ///
    /// # Errors
    /// When there are none.
    async fn resolve(&self, host: &str) -> std::io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
    }
}

/// Why a request could not be handed on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The agent could not be reached.
    #[error("error dialing backend: {node}: {source}")]
    Unreachable {
        /// Where it should be.
        node: NodeAddress,
        /// What the connector said.
        source: std::io::Error,
    },
    /// The agent broke off before it answered.
    #[error("error sending request to {node}: {source}")]
    Broken {
        /// Where it is.
        node: NodeAddress,
        /// What happened.
        source: hyper::Error,
    },
    /// The path is not one that can be sent.
    #[error("{path:?} is not a path")]
    Path {
        /// The path.
        path: String,
    },
    /// The client asks for an upgrade that there is none of.
    #[error("unable to upgrade: {why}")]
    Upgrade {
        /// What is wrong with the request.
        why: &'static str,
    },
    /// The agent's answer must not be passed on: a redirect, or an upgrade that was not asked for, or none where one was.
    #[error("invalid response of {node}: status code {}", status.as_u16())]
    Answer {
        /// Where it is.
        node: NodeAddress,
        /// What it answered.
        status: http::StatusCode,
    },
}

#[cfg(test)]
mod tests;
