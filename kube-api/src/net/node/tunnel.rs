//! Unwraps the SPDY that kubectl tunnels through a WebSocket, for kubelets that accept only plain SPDY.

use std::task::Poll;

use bytes::BytesMut;
use futures::{SinkExt, Stream, StreamExt, poll};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

use super::relay::{BATCH_BYTES, linger};

/// The maximum size of a WebSocket message from the client, in bytes, as upstream.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// Room for the header of a WebSocket frame, which has at most 14 bytes.
const FRAME_HEADER_BYTES: usize = 16;
/// The read buffer size for one WebSocket message to the client, so that the whole frame fits in one batch.
const CHUNK_SIZE: usize = BATCH_BYTES - FRAME_HEADER_BYTES;

/// Relays bytes between a client's WebSocket messages and a kubelet's raw stream, until either side closes.
pub(super) async fn relay_websocket(client: Upgraded, kubelet: Upgraded) {
    let limits = WebSocketConfig::default()
        .max_message_size(Some(MAX_MESSAGE_BYTES))
        .max_frame_size(Some(MAX_MESSAGE_BYTES));
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(client), Role::Server, Some(limits)).await;
    copy_bidirectional(&mut socket, kubelet).await;
    // Sending the close frame fails harmlessly if the client has already disconnected.
    let close_frame = CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() };
    let _ignored = socket.send(Message::Close(Some(close_frame))).await;
    linger(socket.get_mut()).await;
}

async fn copy_bidirectional(socket: &mut WebSocketStream<TokioIo<Upgraded>>, kubelet: Upgraded) {
    let (mut sink, mut stream) = socket.split();
    let (mut reader, writer) = tokio::io::split(TokioIo::new(kubelet));
    let up = copy_messages(&mut stream, writer);
    let down = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(CHUNK_SIZE);
            let Ok(1..) = reader.read_buf(&mut buffer).await else { return };

            let message = Message::Binary(buffer.split().freeze());
            if sink.send(message).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}

/// Writes the messages that have arrived together, since kubectl sends each SPDY frame as three.
async fn copy_messages(
    mut messages: impl Stream<Item = Result<Message, Error>> + Unpin,
    kubelet: impl AsyncWrite + Unpin,
) {
    let mut kubelet = BufWriter::with_capacity(BATCH_BYTES, kubelet);
    // Keep going after a write error, because the kubelet may have sent data that is still unread.
    let mut is_writable = true;
    loop {
        let message = match poll!(messages.next()) {
            Poll::Ready(message) => message,
            Poll::Pending => {
                if is_writable {
                    is_writable = kubelet.flush().await.is_ok();
                }
                messages.next().await
            }
        };

        match message {
            Some(Ok(Message::Binary(data))) => {
                if is_writable {
                    is_writable = kubelet.write_all(&data).await.is_ok();
                }
            }
            // tungstenite answers pings itself.
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            // The client has closed the tunnel, or has sent something that cannot carry SPDY.
            Some(Ok(Message::Close(_) | Message::Text(_) | Message::Frame(_))) | None => break,
            Some(Err(error)) => {
                tracing::debug!(%error, "failed to read from a WebSocket, closing its tunnel");
                break;
            }
        }
    }

    // The tunnel ends either way, so a kubelet that has gone is no error.
    let _ = kubelet.flush().await;
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, stream};
    use tokio_util::io::InspectWriter;

    use super::*;

    #[test]
    fn tunnel_merges_waiting_messages_and_flushes_before_it_waits() {
        let messages = stream::iter(["a", "b", "c"].map(Message::binary).map(Ok)).chain(stream::pending());
        let mut writes = Vec::new();
        let kubelet = InspectWriter::new(Vec::new(), |written| writes.push(written.to_vec()));

        assert!(copy_messages(messages, kubelet).now_or_never().is_none());
        assert_eq!(writes, [b"abc"]);
    }
}
