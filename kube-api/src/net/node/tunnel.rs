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

/// The largest message that a client may send, in bytes: the largest frame of SPDY.
const MAX_MESSAGE: usize = 1 << 24;
/// Bytes in one message to the client.
const PIECE: usize = 32 << 10;

/// Carries bytes between a client, which has them in the messages of a WebSocket, and an agent, until the agent has no more to say
/// or the client has gone.
pub(super) async fn carry(client: Upgraded, agent: Upgraded) {
    let limits =
        WebSocketConfig::default().max_message_size(Some(MAX_MESSAGE)).max_frame_size(Some(MAX_MESSAGE));
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(client), Role::Server, Some(limits)).await;
    exchange(&mut socket, agent).await;
    // A client that has gone already needs no good-bye.
    let normally = CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() };
    let _gone = socket.send(Message::Close(Some(normally))).await;
    linger(socket.get_mut()).await;
}

async fn exchange(socket: &mut WebSocketStream<TokioIo<Upgraded>>, agent: Upgraded) {
    let (mut sink, mut stream) = socket.split();
    let (mut from, mut to) = tokio::io::split(TokioIo::new(agent));
    let up = async {
        // An agent that takes no more may have sent what is still to be read.
        let mut is_read = true;
        while let Some(Ok(message)) = stream.next().await {
            match message {
                Message::Binary(data) => {
                    is_read = is_read && to.write_all(&data).await.is_ok() && to.flush().await.is_ok();
                }
                Message::Ping(_) | Message::Pong(_) => {}
                _ => return,
            }
        }
    };
    let down = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(PIECE);
            if !from.read_buf(&mut buffer).await.is_ok_and(|read| read > 0)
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
