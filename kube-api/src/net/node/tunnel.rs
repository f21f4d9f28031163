use bytes::BytesMut;
use futures::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use super::relay::linger;

/// The maximum size of a WebSocket message from the client, in bytes, as upstream.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// The read buffer size for one WebSocket message to the client, in bytes.
const CHUNK_SIZE: usize = 32 << 10;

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
    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(kubelet));
    let up = async {
        // Keep going after a write error, because the kubelet may have sent data that is still unread.
        let mut is_writable = true;
        while let Some(Ok(message)) = stream.next().await {
            match message {
                Message::Binary(data) => {
                    is_writable =
                        is_writable && writer.write_all(&data).await.is_ok() && writer.flush().await.is_ok();
                }
                Message::Ping(_) | Message::Pong(_) => {}
                _ => return,
            }
        }
    };
    let down = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(CHUNK_SIZE);
            if !reader.read_buf(&mut buffer).await.is_ok_and(|read| read > 0)
                || sink.send(Message::Binary(buffer.split().freeze())).await.is_err()
            {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}
