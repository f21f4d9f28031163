//! A minimal gRPC client with very low overhead, because it shares a small machine with the server under test.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, Method, Request};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::wire::ProtobufMessageBuilder;
use crate::Failure;

/// The HTTP/2 flow control window sizes, per stream and per connection.
const WINDOW_SIZES: (u32, u32) = (8 << 20, 32 << 20);

/// A gRPC connection, shared by its clones.
#[derive(Clone)]
pub(super) struct GrpcConnection {
    requests: h2::client::SendRequest<Bytes>,
    base: String,
}

/// The messages of a streaming gRPC response.
pub(super) struct ResponseStream {
    body: h2::RecvStream,
    buffer: BytesMut,
}

impl GrpcConnection {
    pub(super) async fn open(address: &str) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_SIZES.0)
            .initial_connection_window_size(WINDOW_SIZES.1)
            .handshake(stream)
            .await?;
        // Connection errors surface in the pending requests.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { requests, base: format!("http://{address}") })
    }

    /// Retries connecting until the server answers a linearizable read.
    pub(super) async fn connect_when_ready(address: &str) -> Result<Self, Failure> {
        let deadline = Instant::now() + Duration::from_secs(60);
        let attempt = async || {
            let connection = Self::open(address).await?;
            connection.call(RANGE, ProtobufMessageBuilder::default().bytes(1, b"none").framed()).await?;
            Ok::<_, Failure>(connection)
        };
        loop {
            match attempt().await {
                Ok(connection) => return Ok(connection),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// Opens `count` connections, round-robin over `addresses`.
    pub(super) async fn connect_many(addresses: &[String], count: usize) -> Result<Vec<Self>, Failure> {
        let mut all = Vec::new();
        for address in addresses.iter().cycle().take(count) {
            all.push(Self::connect_when_ready(address).await?);
        }
        Ok(all)
    }

    /// Makes a unary call and returns the response message.
    pub(super) async fn call(&self, method: &str, message: Bytes) -> Result<Bytes, Failure> {
        let (mut body, _) = self.send_request(method, message, true).await?;
        let mut response = body.data().await.transpose()?.unwrap_or_default();
        release(&mut body, response.len())?;
        if let Some(more) = body.data().await.transpose()? {
            let mut all = BytesMut::with_capacity(message_length(&response) + 5);
            all.extend_from_slice(&response);
            let mut next = Some(more);
            while let Some(more) = next {
                release(&mut body, more.len())?;
                all.extend_from_slice(&more);
                next = body.data().await.transpose()?;
            }
            response = all.freeze();
        }
        check_grpc_status(body.trailers().await?.as_ref())?;
        if message_length(&response) + 5 != response.len() {
            return Err("an answer is cut".into());
        }
        response.advance(5);
        Ok(response)
    }

    /// Opens a streaming call and sends `messages` on it.
    pub(super) async fn stream(
        &self,
        method: &str,
        messages: Bytes,
    ) -> Result<(ResponseStream, h2::SendStream<Bytes>), Failure> {
        let (body, sending) = self.send_request(method, messages, false).await?;
        Ok((ResponseStream { body, buffer: BytesMut::new() }, sending))
    }

    async fn send_request(
        &self,
        method: &str,
        message: Bytes,
        end_of_stream: bool,
    ) -> Result<(h2::RecvStream, h2::SendStream<Bytes>), Failure> {
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("{}{method}", self.base))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let (response, mut sending) = self.requests.clone().ready().await?.send_request(request, false)?;
        sending.send_data(message, end_of_stream)?;
        let response = response.await?;
        if response.headers().contains_key("grpc-status") {
            check_grpc_status(Some(response.headers()))?;
        }
        Ok((response.into_body(), sending))
    }
}

/// The gRPC method path of etcd's `Range`.
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";

fn message_length(response: &[u8]) -> usize {
    let length = response.get(1..5).and_then(|length| length.try_into().ok()).unwrap_or_default();
    u32::from_be_bytes(length) as usize
}

fn release(body: &mut h2::RecvStream, bytes: usize) -> Result<(), Failure> {
    Ok(body.flow_control().release_capacity(bytes)?)
}

fn check_grpc_status(trailers: Option<&HeaderMap>) -> Result<(), Failure> {
    let text = |name| trailers.and_then(|all| all.get(name)).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        status => Err(format!("status {status:?}: {}", text("grpc-message").unwrap_or_default()).into()),
    }
}

impl ResponseStream {
    /// Waits for data and calls `visit` for each complete message.
    pub(super) async fn next(
        &mut self,
        mut visit: impl FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let data = self.body.data().await.ok_or("the stream ended")??;
        release(&mut self.body, data.len())?;
        self.buffer.extend_from_slice(&data);
        while self.buffer.len() >= 5 && self.buffer.len() >= 5 + message_length(&self.buffer) {
            let end = 5 + message_length(&self.buffer);
            visit(self.buffer.get(5..end).unwrap_or_default())?;
            self.buffer.advance(end);
        }
        Ok(())
    }
}
