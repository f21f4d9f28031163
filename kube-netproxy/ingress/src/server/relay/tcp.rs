//! Relays the connections of TCP and TLS listeners.

use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use super::RelayLimits;
use super::activity::LastActivity;
use super::client_hello::{ClientHelloError, peek_server_name};
use crate::forwarding::upstream::{BoxError, BoxStream};
use crate::protocol::host::normalize_host;
use crate::protocol::listener_key::SocketProtocol;
use crate::routing::gateway::{StreamRoute, StreamRule};
use crate::server::client_connection::ClientConnection;
use crate::server::tls_acceptor::TlsAcceptor;

/// The state that the relayed connections of one dedicated socket share.
pub(crate) struct TcpRelay {
    limits: RelayLimits,
    /// The socket's TLS configuration without ALPN, since the backend's protocol is unknown.
    tls: Option<TlsAcceptor>,
    /// Cancelled when the socket closes, which ends its connections.
    closed: CancellationToken,
}

/// The reason why a connection is refused or ends early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TcpRelayError {
    #[error("no route matches")]
    NoRoute,
    #[error("the route has no valid backend")]
    NoBackend,
    #[error("too many relayed connections")]
    TooManyConnections,
    #[error("the connection was idle for too long")]
    Idle,
    #[error("shutting down")]
    ShuttingDown,
    #[error(transparent)]
    HandshakeTimeout(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    ClientHello(#[from] ClientHelloError),
    /// No endpoint accepted a connection.
    #[error(transparent)]
    Connect(BoxError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl TcpRelay {
    pub(crate) fn new(limits: RelayLimits, https: Option<&TlsAcceptor>, closed: CancellationToken) -> Self {
        Self { limits, tls: https.map(TlsAcceptor::without_alpn), closed }
    }

    /// Serves a connection to its end, or returns it untouched if it belongs to an HTTPS listener.
    pub(crate) async fn serve(
        &self,
        connection: &ClientConnection,
        stream: TcpStream,
    ) -> Result<Option<TcpStream>, TcpRelayError> {
        match route(connection, &stream).await? {
            StreamRoute::Http => Ok(Some(stream)),
            StreamRoute::Refused => Err(TcpRelayError::NoRoute),
            StreamRoute::Relay(rule) => {
                self.closed.run_until_cancelled(self.relay(connection, stream, &rule)).await.transpose()?;
                Ok(None)
            }
        }
    }

    async fn relay(
        &self,
        connection: &ClientConnection,
        stream: TcpStream,
        rule: &StreamRule,
    ) -> Result<(), TcpRelayError> {
        let config = &connection.forwarder.config;
        let pool = &connection.client_info.pool;
        let backend = rule.pick_backend().ok_or(TcpRelayError::NoBackend)?;
        let _permit = self.limits.try_acquire().ok_or(TcpRelayError::TooManyConnections)?;

        // The backend's TLS settings apply only if the proxy has terminated TLS. Other streams pass unchanged.
        let (client, backend_tls): (BoxStream, _) = match &self.tls {
            Some(tls) if rule.terminates_tls => {
                let client = timeout(config.idle_timeout, tls.accept(stream)).await??;
                (Box::new(client), backend.tls.as_ref())
            }
            _ => (Box::new(stream), None),
        };
        let endpoint = pool.open_stream(backend, backend_tls).await.map_err(TcpRelayError::Connect)?;
        copy_until_idle(client, endpoint, config.relay_idle_timeout).await
    }
}

async fn route(connection: &ClientConnection, stream: &TcpStream) -> Result<StreamRoute, TcpRelayError> {
    let forwarder = &connection.forwarder;
    let key = &connection.client_info.listener_key;
    let mut server_name = String::new();
    if key.protocol == SocketProtocol::Tls {
        if !forwarder.rules.read().gateways.has_stream_listeners(key) {
            return Ok(StreamRoute::Http);
        }
        let peeking = timeout(forwarder.config.idle_timeout, peek_server_name(stream));
        let Some(peeked) = connection.shutdown.run_until_cancelled(peeking).await else {
            return Err(TcpRelayError::ShuttingDown);
        };
        server_name = peeked??;
    }
    Ok(forwarder.rules.read().gateways.find_stream(key, &normalize_host(&server_name)))
}

async fn copy_until_idle(
    client: BoxStream,
    endpoint: BoxStream,
    limit: Duration,
) -> Result<(), TcpRelayError> {
    let activity = LastActivity::now();
    let touch = |_: &[u8]| activity.touch();
    let mut client = InspectReader::new(client, touch);
    let mut endpoint = InspectReader::new(endpoint, touch);
    tokio::select! {
        copied = copy_bidirectional(&mut client, &mut endpoint) => Ok(copied.map(drop)?),
        () = activity.idle_for(limit) => Err(TcpRelayError::Idle),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn half_closed_relay_delivers_response_until_idle() {
        let (mut client, near) = duplex(64);
        let (far, mut endpoint) = duplex(64);
        let relay = tokio::spawn(copy_until_idle(Box::new(near), Box::new(far), Duration::from_secs(60)));
        client.shutdown().await.unwrap();
        for byte in 0..3 {
            tokio::time::sleep(Duration::from_secs(50)).await;
            endpoint.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), byte);
        }
        assert!(relay.await.unwrap().unwrap_err().to_string().contains("idle"));
    }
}
