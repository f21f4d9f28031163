//! Connections to endpoints that carry a protocol unknown to the proxy.

use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::pool::dial;
use super::{BoxError, ConnectionPool, tls};
use crate::backends::backend::{Backend, TlsServerName};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection with or without TLS.
pub(crate) type BoxStream = Box<dyn Stream>;

impl ConnectionPool {
    /// Connects to the first endpoint, in round-robin order, that accepts; with TLS if there is a `server_name`.
    pub(crate) async fn open_stream(
        &self,
        backend: &Backend,
        server_name: Option<&TlsServerName>,
    ) -> Result<BoxStream, BoxError> {
        let mut failure = BoxError::from("the service has no endpoints");
        for endpoint in backend.endpoints_from(None) {
            match self.open_stream_to(endpoint, backend, server_name).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn open_stream_to(
        &self,
        endpoint: SocketAddr,
        backend: &Backend,
        server_name: Option<&TlsServerName>,
    ) -> Result<BoxStream, BoxError> {
        let stream = dial(endpoint, self.connect_timeout).await?;
        let Some(name) = server_name else { return Ok(Box::new(stream)) };
        let handshake = tls::connect(stream, name, backend.validation.as_ref(), None);
        Ok(Box::new(timeout(self.connect_timeout, handshake).await??))
    }
}
