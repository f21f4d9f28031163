//! Port forwarding over a SPDY session that is tunneled through the messages of a WebSocket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cri_client::internal::spdy::Session;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use super::{PortForwardTarget, spdy};
use crate::api::server::upgrade::{self, UpgradedWebSocket};

/// Forwards connections until the client disconnects.
pub(super) async fn serve(socket: UpgradedWebSocket, target: PortForwardTarget) {
    let (tunnel, released) = Tunnel::new(socket);
    spdy::serve(Session::server(tunnel), target).await;

    if let Ok(socket) = released.await {
        upgrade::close(socket).await;
    }
}

/// The binary messages of a WebSocket as a byte stream.
struct Tunnel<S> {
    /// `None` only during the drop.
    socket: Option<WebSocketStream<S>>,
    /// Hands the socket back when the session drops the tunnel, for an orderly close.
    release: Option<oneshot::Sender<WebSocketStream<S>>>,
    /// The rest of the current message.
    unread: Bytes,
    has_ended: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Tunnel<S> {
    fn new(socket: WebSocketStream<S>) -> (Self, oneshot::Receiver<WebSocketStream<S>>) {
        let (release, released) = oneshot::channel();
        (
            Self { socket: Some(socket), release: Some(release), unread: Bytes::new(), has_ended: false },
            released,
        )
    }

    fn socket(&mut self) -> &mut WebSocketStream<S> {
        self.socket.as_mut().expect("the socket is only taken by the drop")
    }
}

impl<S> Drop for Tunnel<S> {
    fn drop(&mut self) {
        if let Some(release) = self.release.take()
            && let Some(socket) = self.socket.take()
        {
            let _gone = release.send(socket);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Tunnel<S> {
    /// Reads all messages that have arrived, since kubectl sends each SPDY frame as three.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        loop {
            let length = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(length));
            if buffer.remaining() == 0 || self.has_ended {
                return Poll::Ready(Ok(()));
            }

            match self.socket().poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(Message::Binary(data)))) => self.unread = data,
                Poll::Ready(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => {}
                Poll::Ready(_) => self.has_ended = true,
                Poll::Pending if buffer.remaining() < room => return Poll::Ready(Ok(())),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Tunnel<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let socket = self.socket();
        ready!(socket.poll_ready_unpin(cx)).map_err(io::Error::other)?;

        socket.start_send_unpin(Message::Binary(Bytes::copy_from_slice(data))).map_err(io::Error::other)?;
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;

    #[tokio::test]
    async fn tunnel_reads_waiting_messages_at_once_and_releases_its_socket() {
        let (near, far) = duplex(1000);
        let mut client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
        let (mut tunnel, released) =
            Tunnel::new(WebSocketStream::from_raw_socket(far, Role::Server, None).await);
        for message in
            [Message::binary("a"), Message::Ping("x".into()), Message::binary("bcd"), Message::Close(None)]
        {
            client.send(message).await.unwrap();
        }

        let mut buffer = [0; 3];
        for expected in [&b"abc"[..], b"d", b""] {
            let length = tunnel.read(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], expected);
        }

        drop(tunnel);
        assert!(released.await.is_ok());
    }
}
