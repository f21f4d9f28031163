//! A client for Konnectivity's `ProxyService`. Each tunnel has its own connection, so a slow one delays no other.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{SinkExt, StreamExt};
use kube_api_storage::grpc::{GrpcError, UnixGrpcClient};
use kube_shared_transport::Stream;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// The maximum size of an outgoing packet's data, and of the buffer in each direction, in bytes.
const CHUNK_SIZE: usize = 32 << 10;
/// How long the proxy may take to confirm that a tunnel is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The values of Konnectivity's `PacketType` that this client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
enum PacketKind {
    DialRequest = 0,
    CloseRequest = 2,
    CloseResponse = 3,
    Data = 4,
}

/// A message of the proxy protocol. Its `kind` tells which payload is set.
#[derive(Message)]
struct Packet {
    #[prost(enumeration = "PacketKind", tag = "1")]
    kind: i32,
    #[prost(message, optional, tag = "2")]
    dial_request: Option<DialRequest>,
    #[prost(message, optional, tag = "3")]
    dial_response: Option<DialResponse>,
    #[prost(message, optional, tag = "4")]
    data: Option<Data>,
    #[prost(message, optional, tag = "5")]
    close_request: Option<CloseRequest>,
}

#[derive(Message)]
struct DialRequest {
    #[prost(string, tag = "1")]
    protocol: String,
    #[prost(string, tag = "2")]
    address: String,
    /// Identifies the dial among those of all the proxy's clients.
    #[prost(int64, tag = "3")]
    random: i64,
}

#[derive(Message)]
struct DialResponse {
    #[prost(string, tag = "1")]
    error: String,
    #[prost(int64, tag = "2")]
    connect_id: i64,
}

#[derive(Message)]
struct Data {
    #[prost(int64, tag = "1")]
    connect_id: i64,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

#[derive(Message)]
struct CloseRequest {
    #[prost(int64, tag = "1")]
    connect_id: i64,
}

struct Tunnel {
    connect_id: i64,
    outgoing: mpsc::Sender<Packet>,
    incoming: BoxStream<'static, Result<Packet, GrpcError>>,
}

/// Opens a tunnel to `address` through the proxy server at `socket`.
pub(super) async fn dial(socket: &str, address: &str) -> io::Result<Stream> {
    let request = DialRequest { protocol: "tcp".to_owned(), address: address.to_owned(), random: dial_id() };
    let request =
        Packet { kind: PacketKind::DialRequest.into(), dial_request: Some(request), ..Packet::default() };

    // The proxy sends its response headers only after the first packet.
    let (mut outgoing, packets) = mpsc::channel(1);
    outgoing.try_send(request).map_err(|error| io::Error::other(error.into_send_error()))?;
    let client = UnixGrpcClient::new(socket, Duration::MAX);
    let mut incoming =
        client.stream::<_, Packet>("/ProxyService/Proxy", packets).await.map_err(io::Error::other)?;

    let first = incoming.next().await.transpose().map_err(io::Error::other)?;
    let Some(response) = first.and_then(|packet| packet.dial_response) else {
        return Err(io::Error::other("the proxy closed the dial"));
    };
    if !response.error.is_empty() {
        return Err(io::Error::other(response.error));
    }

    let (near, far) = tokio::io::duplex(CHUNK_SIZE);
    tokio::spawn(Tunnel { connect_id: response.connect_id, outgoing, incoming }.relay(far));
    Ok(Stream::new(near))
}

/// Returns a random number that is not negative.
fn dial_id() -> i64 {
    let (_, bits) = uuid::Uuid::new_v4().as_u64_pair();
    (bits >> 1).cast_signed()
}

impl Tunnel {
    /// Relays data until either side closes. The protocol has no half-close.
    async fn relay(self, stream: DuplexStream) {
        let Self { connect_id, mut outgoing, mut incoming } = self;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let up = async {
            let mut buffer = BytesMut::with_capacity(CHUNK_SIZE);
            while reader.read_buf(&mut buffer).await.is_ok_and(|read| read > 0) {
                let data = Some(Data { connect_id, data: buffer.split().freeze() });
                let packet = Packet { kind: PacketKind::Data.into(), data, ..Packet::default() };
                // After a failed send, `down` still delivers what has arrived, and then ends the tunnel.
                let _closed = outgoing.send(packet).await;
                buffer.reserve(CHUNK_SIZE);
            }

            let close = Packet {
                kind: PacketKind::CloseRequest.into(),
                close_request: Some(CloseRequest { connect_id }),
                ..Packet::default()
            };
            // The proxy's confirmation ends `down`. If it never comes, the sleep ends the tunnel.
            let _closed = tokio::time::timeout(CLOSE_TIMEOUT, outgoing.send(close)).await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };

        let down = async {
            while let Some(packet) = incoming.next().await.transpose()?
                && packet.kind() != PacketKind::CloseResponse
            {
                // After a failed write, `up` still sends what has been written, and then ends the tunnel.
                let _closed = writer.write_all(&packet.data.unwrap_or_default().data).await;
            }
            Ok::<(), GrpcError>(())
        };

        tokio::select! {
            () = up => tracing::debug!(connect_id, "the egress proxy did not confirm the close of a tunnel"),
            result = down => {
                if let Err(error) = result {
                    tracing::debug!(connect_id, %error, "the egress proxy's stream failed, closing the tunnel");
                }
            }
        }
    }
}
