//! The TCP side of client connections: detecting dead clients, and closing without losing the last response.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long a closing connection is read in total, and without new data; nginx's defaults.
const LINGER_TIME: Duration = Duration::from_secs(30);
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes the kernel drop a connection whose client has acknowledged nothing for `limit`, even an idle WebSocket.
/// Accepted sockets inherit these options, which saves system calls for each.
#[cfg(target_os = "linux")]
pub(crate) fn detect_dead_clients(listener: &TcpListener, limit: Duration) -> io::Result<()> {
    use rustix::net::sockopt;

    const PROBES: u32 = 3;
    /// The kernel counts the keepalive times in whole seconds, so this leaves one second between the probes.
    const MIN_LIMIT: Duration = Duration::from_secs(6);
    const MAX_LIMIT: Duration = Duration::from_secs(3600);

    // A silent connection is left alone for half of the limit, and probed during the other half.
    let limit = limit.clamp(MIN_LIMIT, MAX_LIMIT);
    sockopt::set_socket_keepalive(listener, true)?;
    sockopt::set_tcp_keepidle(listener, limit / 2)?;
    sockopt::set_tcp_keepintvl(listener, limit / (2 * PROBES))?;
    Ok(sockopt::set_tcp_user_timeout(listener, limit.as_millis().try_into().unwrap_or(u32::MAX))?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn detect_dead_clients(_: &TcpListener, _: Duration) -> io::Result<()> {
    Ok(())
}

/// Discards what the client still sends. Closing a socket with unread data resets the connection, and the client
/// then loses a response that it has not read yet (RFC 9112, 9.6).
pub(super) async fn linger(mut stream: TcpStream) {
    let mut buffer = vec![0; 16 * 1024];

    // The connection closes next in any case, so an error or a timeout only ends the wait.
    _ = stream.shutdown().await;
    let discard =
        async { while let Ok(Ok(1..)) = timeout(LINGER_TIMEOUT, stream.read(&mut buffer)).await {} };
    _ = timeout(LINGER_TIME, discard).await;
}

/// A stream that is given back to its owner when it is dropped, since hyper does not return it.
pub(super) struct LentStream(Option<Loan>);

struct Loan {
    stream: TcpStream,
    owner: oneshot::Sender<TcpStream>,
}

impl LentStream {
    pub(super) fn new(stream: TcpStream) -> (Self, oneshot::Receiver<TcpStream>) {
        let (owner, returned) = oneshot::channel();
        (Self(Some(Loan { stream, owner })), returned)
    }

    fn stream(&mut self) -> Pin<&mut TcpStream> {
        let loan = self.0.as_mut().expect("the stream is taken only on drop");
        Pin::new(&mut loan.stream)
    }
}

impl Drop for LentStream {
    fn drop(&mut self) {
        if let Some(Loan { stream, owner }) = self.0.take() {
            // An upgraded connection outlives its owner, and is then simply closed.
            _ = owner.send(stream);
        }
    }
}

impl AsyncRead for LentStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(context, buffer)
    }
}

impl AsyncWrite for LentStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::net::sockopt::{socket_keepalive, tcp_user_timeout};

    use super::*;

    #[tokio::test]
    async fn accepted_connection_inherits_dead_client_detection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        detect_dead_clients(&listener, Duration::from_secs(60)).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!((socket_keepalive(&accepted), tcp_user_timeout(&accepted)), (Ok(true), Ok(60_000)));
    }
}
