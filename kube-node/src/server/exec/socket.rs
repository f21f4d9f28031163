//! A session over a WebSocket.

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::sync::{Notify, mpsc};
use tokio_tungstenite::tungstenite::Message;

use super::process::Process;
use crate::server::channel::Input;
use crate::server::upgrade::{self, Socket};

/// How long a client is waited for that answers no ping.
const GREETING: Duration = Duration::from_millis(100);
/// What a client takes from its first answer until it has opened its streams: kubectl drops what comes for one before that.
const OPENING: Duration = Duration::from_millis(5);

pub(super) async fn serve(mut socket: Socket, process: Process) {
    exchange(&mut socket, process).await;
    upgrade::close(socket).await;
}

async fn exchange(socket: &mut Socket, process: Process) {
    let ((mut sink, stream), protocol, heard) = (socket.split(), process.protocol, &Notify::new());
    let said = stream.inspect(|_| heard.notify_one()).scan((), |(), message| ready(message.ok()));
    let write = |mut messages: mpsc::Receiver<Bytes>| async move {
        if sink.send(Message::Ping(Bytes::new())).await.is_ok() {
            let _silent = tokio::time::timeout(GREETING, heard.notified()).await;
            tokio::time::sleep(OPENING).await;
        }
        while let Some(message) = messages.recv().await {
            if sink.send(protocol.message(message)).await.is_err() {
                return;
            }
        }
    };
    process.carry(said.map(|message| Input::parse(protocol, message.into_data())), write).await;
}
