//! The API server's ends of the tunnels.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use http::Request;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::executor::TunnelExecutor;
use super::{CONNECTION_WINDOW, LABEL, PING_INTERVAL, PING_TIMEOUT, STREAM_WINDOW};
use crate::net::node::Connection;

/// Upgraded connections do not count toward the listener's limit, so tunnels have their own.
const MAX_TUNNELS: usize = 10_000;
/// How long a request waits for a node that is reconnecting.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// The open tunnels, by node name. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeTunnels(watch::Sender<HashMap<String, Tunnel>>);

#[derive(Debug)]
struct Tunnel {
    sender: SendRequest<String>,
    closed: CancellationToken,
}

impl NodeTunnels {
    pub(crate) fn has_room_for(&self, node: &str) -> bool {
        let tunnels = self.0.borrow();
        tunnels.len() < MAX_TUNNELS || tunnels.contains_key(node)
    }

    /// Uses `io` as the tunnel of `node` until it breaks, is replaced, or the future is dropped.
    pub(crate) async fn run(&self, node: &str, io: impl Connection + 'static) -> hyper::Result<()> {
        let closed = CancellationToken::new();
        let _registration = Registration { tunnels: self, node, closed: closed.clone() };

        let (sender, connection) = http2::Builder::new(TunnelExecutor(closed.clone()))
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(io))
            .await?;

        let tunnel = Tunnel { sender, closed: closed.clone() };
        self.0.send_modify(|tunnels| {
            if let Some(previous) = tunnels.insert(node.to_owned(), tunnel) {
                previous.closed.cancel();
            }
        });

        closed.run_until_cancelled(connection).await.unwrap_or(Ok(()))
    }

    /// Opens a stream to the kubelet of `node`.
    pub(super) async fn open(&self, node: &str) -> io::Result<Box<dyn Connection>> {
        let Ok(Some(sender)) = timeout(RECONNECT_TIMEOUT, self.wait_for(node)).await else {
            let message = format!("node {node} has the label {LABEL}, but no tunnel to this API server");
            return Err(io::Error::new(io::ErrorKind::NotConnected, message));
        };

        let opened = timeout(OPEN_TIMEOUT, open_stream(sender)).await.unwrap_or(Err(StreamError::Timeout));
        opened.map_err(|cause| io::Error::other(TunnelError { node: node.to_owned(), cause }))
    }

    async fn wait_for(&self, node: &str) -> Option<SendRequest<String>> {
        let mut changes = self.0.subscribe();
        let tunnels = changes.wait_for(|tunnels| tunnels.contains_key(node)).await.ok()?;
        Some(tunnels.get(node)?.sender.clone())
    }
}

/// A node's tunnel exists, but gave no stream. The message is shown to the API client, so it includes the cause.
#[derive(Debug, thiserror::Error)]
#[error("the tunnel of node {node}: {cause}")]
struct TunnelError {
    node: String,
    cause: StreamError,
}

#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error("no answer, or too many open streams")]
    Timeout,
    #[error("the kubelet is not listening")]
    Refused,
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

async fn open_stream(mut sender: SendRequest<String>) -> Result<Box<dyn Connection>, StreamError> {
    // `CONNECT` needs an authority, but the node ignores it and always connects to its kubelet.
    let request = Request::connect("kubelet").body(String::new())?;
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(StreamError::Refused);
    }

    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}

/// Closes a tunnel when dropped, and removes it unless a newer one has replaced it.
struct Registration<'a> {
    tunnels: &'a NodeTunnels,
    node: &'a str,
    closed: CancellationToken,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.closed.cancel();
        self.tunnels.0.send_modify(|tunnels| {
            if tunnels.get(self.node).is_some_and(|tunnel| tunnel.closed.is_cancelled()) {
                tunnels.remove(self.node);
            }
        });
    }
}
