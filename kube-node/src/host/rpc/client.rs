//! gRPC client connections to plugins.

use std::{
    path::{Path, PathBuf},
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Streaming, body::Body, client::Grpc, transport::Uri};
use tonic_prost::ProstCodec;

use super::{BytesCodec, decode, encode};
use crate::{Error, Result};

/// The delay between connection attempts.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How long a request waits for a connection to the plugin.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

fn unavailable(socket: &Path, reason: &dyn std::fmt::Display) -> Error {
    Error::Unavailable { what: "plugin", reason: format!("{}: {reason}", socket.display()) }
}

/// A gRPC connection to a plugin.
#[derive(Debug, Clone)]
pub(crate) struct PluginConnection(SendRequest<Body>);

impl PluginConnection {
    /// Connects to a Unix socket. Dropping the returned handle closes the connection, and the handle resolves
    /// when the connection has closed.
    pub(crate) async fn connect(socket: &Path) -> Result<(Self, AbortOnDropHandle<()>)> {
        let stream = super::connect(socket).await.map_err(|error| unavailable(socket, &error))?;
        let opened = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (sender, connection) = opened.map_err(|error| unavailable(socket, &error))?;

        // An error of the connection reaches the calls that it interrupts.
        let connection = tokio::spawn(async move { drop(connection.await) });
        Ok((Self(sender), AbortOnDropHandle::new(connection)))
    }

    /// Makes a unary call that fails after `timeout`.
    pub(crate) async fn call_with_timeout<Q, A>(
        &self,
        method: &'static str,
        message: Q,
        timeout: Duration,
    ) -> Result<A>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let response = tokio::time::timeout(timeout, self.call(method, message)).await;
        let response = response.map_err(|_| Error::Deadline(method.to_owned()))?;
        response.map_err(|status| Error::Failed(status.message().to_owned()))
    }

    /// Makes a unary call without a deadline, and returns the gRPC status on failure.
    pub(crate) async fn call<Q, A>(&self, method: &'static str, message: Q) -> Result<A, tonic::Status>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let request = Request::new(encode(&message));
        let path = PathAndQuery::from_static(method);
        decode(self.grpc().unary(request, path, BytesCodec).await?.into_inner())
    }

    /// Makes a server-streaming call.
    pub(crate) async fn stream<Q, A>(
        &self,
        method: &'static str,
        message: Q,
    ) -> Result<Streaming<A>, tonic::Status>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let path = PathAndQuery::from_static(method);
        let codec = ProstCodec::<Q, A>::default();
        self.grpc()
            .server_streaming(Request::new(message), path, codec)
            .await
            .map(tonic::Response::into_inner)
    }

    fn grpc(&self) -> Grpc<Self> {
        Grpc::with_origin(self.clone(), Uri::from_static("http://localhost"))
    }
}

impl tower::Service<http::Request<Body>> for PluginConnection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// A client for a plugin's socket, which reconnects whenever the plugin is listening.
#[derive(Debug)]
pub(crate) struct ReconnectingClient {
    socket: PathBuf,
    connection: watch::Receiver<Option<PluginConnection>>,
    _reconnect_task: AbortOnDropHandle<()>,
}

impl ReconnectingClient {
    /// Starts connecting in the background. `changed` is notified on every connect and disconnect.
    pub(crate) fn new(socket: PathBuf, changed: watch::Sender<()>) -> Self {
        let (connection_tx, connection) = watch::channel(None);
        let task = tokio::spawn(keep_connected(socket.clone(), connection_tx, changed));
        Self { socket, connection, _reconnect_task: AbortOnDropHandle::new(task) }
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connection.borrow().is_some()
    }

    /// Returns the connection, waiting up to `CONNECT_TIMEOUT` for one.
    pub(crate) async fn connection(&self) -> Result<PluginConnection> {
        let mut connection = self.connection.clone();
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connection.wait_for(Option::is_some)).await;
        if let Ok(Ok(current)) = connected
            && let Some(open) = &*current
        {
            return Ok(open.clone());
        }
        Err(unavailable(&self.socket, &"nobody answers"))
    }
}

/// Connects to `socket` whenever there is no connection, and publishes the current one. Never returns.
async fn keep_connected(
    socket: PathBuf,
    current: watch::Sender<Option<PluginConnection>>,
    changed: watch::Sender<()>,
) {
    loop {
        // A failure to connect is reported by the requests that wait for the connection.
        if let Ok((connection, closed)) = PluginConnection::connect(&socket).await {
            current.send_replace(Some(connection));
            changed.send_replace(());

            let _ended = closed.await;
            current.send_replace(None);
            changed.send_replace(());
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}
