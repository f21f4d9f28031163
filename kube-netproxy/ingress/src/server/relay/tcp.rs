//! Relays the connections of TCP and TLS listeners.

use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use super::RelayLimits;
use super::activity::LastActivity;
use super::client_hello::peek_server_name;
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

impl TcpRelay {
    pub(crate) fn new(limits: RelayLimits, https: Option<&TlsAcceptor>, closed: CancellationToken) -> Self {
        Self { limits, tls: https.map(TlsAcceptor::without_alpn), closed }
    }

    /// Serves a connection to its end, or returns it untouched if it belongs to an HTTPS listener.
    pub(crate) async fn serve(
        &self,
        connection: &ClientConnection,
        stream: TcpStream,
    ) -> Result<Option<TcpStream>, BoxError> {
        match route(connection, &stream).await? {
            StreamRoute::Http => Ok(Some(stream)),
            StreamRoute::Refused => Err("no route matches".into()),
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
    ) -> Result<(), BoxError> {
        let config = &connection.forwarder.config;
        let pool = &connection.client_info.pool;
        let backend = rule.pick_backend().ok_or("the route has no valid backend")?;
        let _permit = self.limits.try_acquire().ok_or("too many relayed connections")?;
        let (client, endpoint): (BoxStream, _) = match &self.tls {
            Some(tls) if rule.terminates_tls => {
                let client = timeout(config.idle_timeout, tls.accept(stream)).await??;
                (Box::new(client), pool.open_stream(backend, backend.tls.as_ref()).await?)
            }
            _ => (Box::new(stream), pool.open_stream(backend, None).await?),
        };
        copy_until_idle(client, endpoint, config.relay_idle_timeout).await
    }
}

async fn route(connection: &ClientConnection, stream: &TcpStream) -> Result<StreamRoute, BoxError> {
    let forwarder = &connection.forwarder;
    let key = &connection.client_info.listener_key;
    let mut server_name = String::new();
    if key.protocol == SocketProtocol::Tls {
        if !forwarder.rules.read().gateways.has_stream_listeners(key) {
            return Ok(StreamRoute::Http);
        }
        let peeking = timeout(forwarder.config.idle_timeout, peek_server_name(stream));
        let Some(peeked) = connection.shutdown.run_until_cancelled(peeking).await else {
            return Err("shutting down".into());
        };
        server_name = peeked??;
    }
    Ok(forwarder.rules.read().gateways.find_stream(key, &normalize_host(&server_name)))
}

async fn copy_until_idle(client: BoxStream, endpoint: BoxStream, limit: Duration) -> Result<(), BoxError> {
    let activity = LastActivity::now();
    let touch = |_: &[u8]| activity.touch();
    let mut client = InspectReader::new(client, touch);
    let mut endpoint = InspectReader::new(endpoint, touch);
    tokio::select! {
        copied = copy_bidirectional(&mut client, &mut endpoint) => Ok(copied.map(drop)?),
        () = activity.idle_for(limit) => Err("the connection was idle for too long".into()),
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
