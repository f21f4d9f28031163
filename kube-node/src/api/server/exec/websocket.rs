//! Exec and attach over WebSocket.

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt, StreamExt};
use tokio::sync::{Notify, mpsc};
use tokio_tungstenite::tungstenite::Message;

use super::process::ExecSessionRelay;
use crate::api::server::{
    channel::{ChannelProtocol, ExecClientMessage},
    upgrade::{self, UpgradedWebSocket},
};

/// How long to wait for the reply to the initial ping.
const PONG_TIMEOUT: Duration = Duration::from_millis(100);
/// The time allowed for a client to set up its streams after its first reply. kubectl drops data that arrives
/// for a stream before then.
const STREAM_SETUP_DELAY: Duration = Duration::from_millis(5);

pub(super) async fn serve(mut socket: UpgradedWebSocket, process: ExecSessionRelay) {
    exchange(&mut socket, process).await;
    upgrade::close(socket).await;
}

async fn exchange(socket: &mut UpgradedWebSocket, process: ExecSessionRelay) {
    let (sink, stream) = socket.split();
    let protocol = process.protocol;
    let received = &Notify::new();

    // The first read error ends the inputs, as a disconnect does.
    let inputs = stream.scan((), |(), message| {
        received.notify_one();
        ready(message.ok().map(|message| ExecClientMessage::parse(protocol, message)))
    });
    process.relay(inputs, |messages| write(sink, messages, protocol, received)).await;
}

/// Sends the session's output once the client is ready for it. `received` is notified of each client message.
async fn write(
    mut sink: impl Sink<Message> + Unpin,
    messages: mpsc::Receiver<Bytes>,
    protocol: ChannelProtocol,
    received: &Notify,
) {
    if sink.send(Message::Ping(Bytes::new())).await.is_ok() {
        let _timed_out = tokio::time::timeout(PONG_TIMEOUT, received.notified()).await;
        tokio::time::sleep(STREAM_SETUP_DELAY).await;
    }
    upgrade::send_queued(sink, messages, |message| protocol.encode(message)).await;
}
