//! An outbound connection, direct or through a proxy.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use hyper_util::client::legacy::connect::{Connected, Connection};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{TlsStream, host_network};

trait AsyncReadWrite: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> AsyncReadWrite for T {}

/// An outbound connection: direct or through a proxy, with or without TLS. Wrapped in a `TokioIo`, it can be
/// returned from a connector for hyper's client.
pub struct Stream {
    io: Box<dyn AsyncReadWrite>,
    /// Whether requests go to a forwarding HTTP proxy rather than through a tunnel.
    is_forwarding: bool,
}

impl Stream {
    /// Wraps an open connection of any kind.
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static) -> Self {
        Self { io: Box::new(io), is_forwarding: false }
    }

    /// Connects to the Unix socket at `path`, or to the abstract socket `@name`.
    ///
    /// # Errors
    /// Fails if nothing listens there; the error names the socket.
    pub async fn connect_unix(path: &str) -> io::Result<Self> {
        // The address of an abstract socket begins with a NUL.
        let socket = path.strip_prefix('@').map_or_else(|| path.to_owned(), |name| format!("\0{name}"));
        let stream = tokio::net::UnixStream::connect(socket).await;
        stream.map(Self::new).map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
    }

    /// Opens a direct TCP connection like [`connect`](crate::connect). It has no timeout.
    ///
    /// # Errors
    /// Fails if the host name does not resolve, or no address accepts the connection.
    pub async fn connect(host: &str, port: u16) -> io::Result<Self> {
        let addresses = host_network::lookup(host.trim_matches(['[', ']']), port).await?;
        let stream = host_network::connect(addresses).await?;
        Ok(Self::new(stream))
    }

    /// Performs a TLS handshake with the server `host` over this connection.
    ///
    /// # Errors
    /// Fails if the TLS handshake fails.
    #[doc(alias = "tls")]
    pub async fn secure(self, host: &str, config: Arc<ClientConfig>) -> io::Result<Self> {
        TlsStream::connect(self.io, host, config).await.map(Self::new)
    }

    pub(crate) fn forwarding(self) -> Self {
        Self { is_forwarding: true, ..self }
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarding)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
