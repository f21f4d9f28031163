//! Ports over a WebSocket: one connection for each port that the address names, on two channels: the bytes, and what goes wrong.

use bytes::Bytes;
use futures::future::join_all;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

use super::Target;
use crate::server::channel::output;
use crate::server::upgrade::{self, Socket};
use crate::{Error, Result};

/// Bytes in one message.
const PIECE: usize = 32 << 10;
/// Messages that wait for a slow client.
const QUEUE: usize = 8;
/// Channels have one byte for their number, and a port has two of them.
const MAX_PORTS: usize = 128;

/// The ports that `port` parameters name, several in one separated by commas.
pub(super) fn ports(parameters: &[(String, String)]) -> Result<Vec<u16>> {
    let given = parameters.iter().filter(|(name, _)| name == "port").flat_map(|(_, value)| value.split(','));
    let port = |text: &str| match text.parse::<u16>() {
        Ok(0) => Err(Error::Invalid(format!("port {text:?} must be > 0"))),
        Ok(port) => Ok(port),
        Err(_) => Err(Error::Invalid(format!("unable to parse {text:?} as a port"))),
    };
    given.map(port).collect()
}

/// The ports, if one session can carry as many.
pub(super) fn counted(ports: Vec<u16>) -> Result<Vec<u16>> {
    match ports.len() {
        0 => Err(Error::Invalid("query parameter \"port\" is required".into())),
        1..=MAX_PORTS => Ok(ports),
        _ => Err(Error::Invalid(format!("more than {MAX_PORTS} ports"))),
    }
}

/// Serves the ports until each has ended or the client has gone.
pub(super) async fn serve(mut socket: Socket, target: Target, ports: Vec<u16>) {
    forward(&mut socket, target, ports).await;
    upgrade::close(socket).await;
}

async fn forward(socket: &mut Socket, target: Target, ports: Vec<u16>) {
    let (mut sink, mut stream) = socket.split();
    let (to, mut messages) = mpsc::channel::<Bytes>(QUEUE);
    let mut inputs = Vec::new();
    let mut forwards = Vec::new();
    for (channel, port) in (0..=u8::MAX).step_by(2).zip(ports) {
        let (input, said) = mpsc::channel::<Bytes>(1);
        inputs.push(input);
        forwards.push(carry(&target, port, channel, said, to.clone()));
    }
    drop(to);
    let write = async {
        while let Some(message) = messages.recv().await {
            if sink.send(Message::Binary(message)).await.is_err() {
                return;
            }
        }
    };
    let listen = async {
        while let Some(Ok(message)) = stream.next().await {
            let mut data = message.into_data();
            let channel = if data.is_empty() { continue } else { usize::from(data.split_to(1)[0]) };
            // Clients say nothing on the channels for errors.
            if let Some(input) = inputs.get(channel / 2).filter(|_| channel % 2 == 0) {
                // A port that has ended takes nothing more.
                let _ended = input.send(data).await;
            }
        }
    };
    tokio::select! {
        _ = futures::future::join(join_all(forwards), write) => {}
        () = listen => {}
    }
}

/// Carries one port's connection until the pod has ended it: a client can't say that it has ended a channel.
async fn carry(
    target: &Target,
    port: u16,
    channel: u8,
    said: mpsc::Receiver<Bytes>,
    to: mpsc::Sender<Bytes>,
) {
    for channel in [channel, channel + 1] {
        // Each channel begins with its port.
        let _gone = to.send(output(channel, &port.to_le_bytes())).await;
    }
    let forwarded = async {
        let (mut from, pod) = tokio::io::split(target.connect(port).await?);
        let listen = async {
            let mut buffer = vec![0; PIECE];
            loop {
                let read = from.read(&mut buffer).await.map_err(|error| target.explain(port, &error))?;
                let piece = buffer.get(..read).unwrap_or_default();
                if piece.is_empty() || to.send(output(channel, piece)).await.is_err() {
                    return Ok(());
                }
            }
        };
        tokio::select! {
            ended = listen => ended,
            () = feed(said, pod) => Ok(()),
        }
    };
    if let Err(error) = forwarded.await {
        let _gone = to.send(output(channel + 1, String::as_bytes(&error))).await;
    }
}

/// Hands on what the client says. Resolves when the client has gone.
async fn feed(mut said: mpsc::Receiver<Bytes>, mut pod: impl AsyncWrite + Unpin) {
    // Who does not read any more may still have something to say.
    let mut is_read = true;
    while let Some(data) = said.recv().await {
        is_read = is_read && pod.write_all(&data).await.is_ok() && pod.flush().await.is_ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_from_the_address() {
        let check = |values: &[&str], expected: Result<&[u16], &str>| {
            let parameters: Vec<_> = values.iter().map(|v| ("port".to_owned(), (*v).to_owned())).collect();
            let read = ports(&parameters).and_then(counted).map_err(|error| error.to_string());
            assert_eq!(read.as_deref().map_err(String::as_str), expected, "{values:?}");
        };
        check(&["80"], Ok(&[80]));
        check(&["80,443", "8080"], Ok(&[80, 443, 8080]));
        check(&[], Err("query parameter \"port\" is required"));
        check(&["80,"], Err("unable to parse \"\" as a port"));
        check(&["65536"], Err("unable to parse \"65536\" as a port"));
        check(&["0"], Err("port \"0\" must be > 0"));
        check(&["1"; 129], Err("more than 128 ports"));
    }
}
