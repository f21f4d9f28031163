//! Port forwarding over a SPDY session that is tunneled through the messages of a WebSocket.

use cri_client::streaming::spdy::Session;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_util::io::ReaderStream;

use super::{PortForwardTarget, spdy};
use crate::api::server::upgrade::{self, UpgradedWebSocket};

/// The number of bytes that are buffered in each direction.
const BUFFER_SIZE: usize = 32 << 10;

/// Forwards connections until the client disconnects.
pub(super) async fn serve(mut socket: UpgradedWebSocket, target: PortForwardTarget) {
    let (near, far) = tokio::io::duplex(BUFFER_SIZE);
    tokio::join!(spdy::serve(Session::server(far), target), relay(&mut socket, near));
    upgrade::close(socket).await;
}

/// Copies between binary messages and the session's bytes, until either side closes.
async fn relay(socket: &mut UpgradedWebSocket, session: DuplexStream) {
    let (mut sink, mut messages) = socket.split();
    let (reader, mut writer) = tokio::io::split(session);
    let from_client = async {
        while let Some(Ok(message)) = messages.next().await {
            let is_open = match message {
                Message::Binary(data) => writer.write_all(&data).await.is_ok(),
                other => other.is_ping() || other.is_pong(),
            };
            if !is_open {
                return;
            }
        }
    };
    let to_client = async {
        let mut chunks = ReaderStream::with_capacity(reader, BUFFER_SIZE);
        while let Some(Ok(chunk)) = chunks.next().await {
            if sink.send(Message::Binary(chunk)).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = from_client => {}
        () = to_client => {}
    }
}
