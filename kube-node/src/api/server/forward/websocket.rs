//! Port forwarding over WebSocket. Each port in the URL gets one connection and two channels: data and error.

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use super::PortForwardTarget;
use crate::{
    Error, Result,
    api::server::{
        channel::{ChannelProtocol, channel_message},
        upgrade::{self, UpgradedWebSocket},
    },
};

/// The maximum number of bytes in one queued message.
const CHUNK_SIZE: usize = 32 << 10;
/// The number of messages queued for a slow client, and for each slow port.
const QUEUE_CAPACITY: usize = 8;
/// A channel number is one byte, and each port uses two channels.
const MAX_PORTS: usize = 128;

/// Parses the `port` query parameters, each of which may be a comma-separated list.
pub(super) fn parse_ports(parameters: &[(String, String)]) -> Result<Vec<u16>> {
    let given = parameters.iter().filter(|(name, _)| name == "port").flat_map(|(_, value)| value.split(','));
    given.map(parse_port).collect()
}

fn parse_port(text: &str) -> Result<u16> {
    match text.parse::<u16>() {
        Ok(0) => Err(Error::Invalid(format!("port {text:?} must be > 0"))),
        Ok(port) => Ok(port),
        Err(_) => Err(Error::Invalid(format!("unable to parse {text:?} as a port"))),
    }
}

/// Checks that the number of ports is between 1 and `MAX_PORTS`.
pub(super) fn check_port_count(ports: Vec<u16>) -> Result<Vec<u16>> {
    match ports.len() {
        0 => Err(Error::Invalid("query parameter \"port\" is required".into())),
        1..=MAX_PORTS => Ok(ports),
        _ => Err(Error::Invalid(format!("more than {MAX_PORTS} ports"))),
    }
}

/// Forwards the ports until all connections have closed or the client disconnects.
pub(super) async fn serve(
    mut socket: UpgradedWebSocket,
    protocol: ChannelProtocol,
    target: PortForwardTarget,
    ports: Vec<u16>,
) {
    forward(&mut socket, protocol, target, ports).await;
    upgrade::close(socket).await;
}

async fn forward(
    socket: &mut UpgradedWebSocket,
    protocol: ChannelProtocol,
    target: PortForwardTarget,
    ports: Vec<u16>,
) {
    let (sink, mut stream) = socket.split();
    let (sender, messages) = mpsc::channel::<Bytes>(QUEUE_CAPACITY);
    let mut inputs = Vec::new();
    let mut forwards = Vec::new();
    for (channel, port) in (0..=u8::MAX).step_by(2).zip(ports) {
        let (input, from_client) = mpsc::channel::<Bytes>(1);
        inputs.push(input);
        forwards.push(forward_port(&target, port, channel, from_client, sender.clone()));
    }
    // The queue closes, and the writer ends, once every port has dropped its sender.
    drop(sender);

    let write = upgrade::send_queued(sink, messages, |message| protocol.encode(message));
    let read_client = async {
        while let Some(Ok(message)) = stream.next().await {
            let Some((channel, data)) = protocol.decode(message) else { continue };
            // Clients send nothing on the error channels, which have the odd numbers.
            if channel % 2 == 0
                && let Some(input) = inputs.get(usize::from(channel / 2))
            {
                enqueue(input, &data).await;
            }
        }
    };

    let mut forwarding = std::pin::pin!(futures::future::join(join_all(forwards), write));
    tokio::select! {
        _ = &mut forwarding => return,
        () = read_client => {}
    }
    // Each port ends once it has delivered the client's remaining data.
    drop(inputs);
    let _timed_out = tokio::time::timeout(upgrade::INPUT_DRAIN_TIMEOUT, forwarding).await;
}

/// Queues a client's message for a port, or discards it if the connection is closed. The chunks are copies, because
/// a slice would keep the whole message in memory for each port that has stopped reading.
async fn enqueue(input: &mpsc::Sender<Bytes>, data: &[u8]) {
    for chunk in data.chunks(CHUNK_SIZE) {
        if input.send(Bytes::copy_from_slice(chunk)).await.is_err() {
            return;
        }
    }
}

/// Forwards one port until the pod closes the connection. The protocol gives the client no way to close a channel.
async fn forward_port(
    target: &PortForwardTarget,
    port: u16,
    channel: u8,
    from_client: mpsc::Receiver<Bytes>,
    sender: mpsc::Sender<Bytes>,
) {
    // The first message on each channel is the port number. Sending fails only if the client has disconnected.
    let error_channel = channel + 1;
    let _gone = sender.send(channel_message(channel, &port.to_le_bytes())).await;
    let _gone = sender.send(channel_message(error_channel, &port.to_le_bytes())).await;

    let message = match target.connect(port).await {
        Ok(connection) => {
            let (from_pod, to_pod) = tokio::io::split(connection);
            let result = tokio::select! {
                result = copy_to_client(from_pod, channel, &sender) => result,
                () = copy_to_pod(from_client, to_pod) => Ok(()),
            };
            let Err(error) = result else { return };
            target.error_message(port, &error)
        }
        Err(error) => {
            // The client's data for this port is discarded, so that it does not hold up the other ports.
            drop(from_client);
            target.error_message(port, &error)
        }
    };
    let _gone = sender.send(channel_message(error_channel, message.as_bytes())).await;
}

/// Sends the pod's data to the client, until either closes its connection.
async fn copy_to_client(
    mut pod: impl AsyncRead + Unpin,
    channel: u8,
    sender: &mpsc::Sender<Bytes>,
) -> std::io::Result<()> {
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        let length = pod.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        if sender.send(channel_message(channel, &buffer[..length])).await.is_err() {
            return Ok(());
        }
    }
}

/// Writes the client's data to the pod. Returns when the client disconnects.
async fn copy_to_pod(mut from_client: mpsc::Receiver<Bytes>, mut pod: impl AsyncWrite + Unpin) {
    // Keep going after a write error: a pod that has stopped reading may still send data.
    let mut is_writable = true;
    while let Some(data) = from_client.recv().await {
        if is_writable {
            is_writable = pod.write_all(&data).await.is_ok() && pod.flush().await.is_ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn port_forward_queues_large_message_in_bounded_chunks() {
        let (input, mut queue) = mpsc::channel(QUEUE_CAPACITY);
        let message = vec![b'x'; 4 * QUEUE_CAPACITY * CHUNK_SIZE + 1];
        let send = async {
            enqueue(&input, &message).await;
            drop(input);
        };
        let receive = futures::stream::poll_fn(|context| queue.poll_recv(context)).collect::<Vec<Bytes>>();
        let ((), chunks) = tokio::join!(send, receive);
        assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_SIZE && chunk.is_unique()));
        assert_eq!(chunks.concat(), message);
    }

    #[test]
    fn port_forward_parses_ports_from_query() {
        let check = |values: &[&str], expected: Result<&[u16], &str>| {
            let parameters: Vec<_> = values.iter().map(|v| ("port".to_owned(), (*v).to_owned())).collect();
            let read = parse_ports(&parameters).and_then(check_port_count).map_err(|error| error.to_string());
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
