//! The DNS server's UDP and TCP listeners.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Config;
use super::message::{self, ParsedRequest};
use super::metrics::{Arrival, RequestTimer};
use super::resolver::{DnsResolver, QueryResolution};

/// Serves DNS until the future is dropped.
pub(super) async fn serve(udp: UdpSocket, tcp: TcpListener, resolver: Arc<DnsResolver>, config: &Config) {
    tokio::join!(
        serve_udp(udp, resolver.clone()),
        serve_tcp(tcp, resolver, config.connections, config.idle_timeout)
    );
}

async fn serve_udp(socket: UdpSocket, resolver: Arc<DnsResolver>) {
    let socket = Arc::new(socket);
    let mut buffer = [0; 4096];
    loop {
        // Ignore UDP receive errors, which only report that an earlier response could not be delivered.
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        match message::parse_request(buffer.get(..length).unwrap_or_default()) {
            ParsedRequest::Ignore => {}
            ParsedRequest::Rejected(response) => {
                send(&socket, client, encode(response, u16::MAX, None)).await
            }
            ParsedRequest::Valid(request, query) => {
                let limit = message::udp_limit(&request);
                let arrival = Arrival { protocol: "udp", client: client.ip(), bytes: length };
                let timer = resolver
                    .metrics
                    .as_ref()
                    .map(|metrics| metrics.record_request(&arrival, &request, &query));

                match resolver.resolve(client.ip(), request, query) {
                    QueryResolution::Ready(response) => {
                        send(&socket, client, encode(response, limit, timer)).await
                    }
                    QueryResolution::Pending(pending) => {
                        let socket = socket.clone();
                        tokio::spawn(async move {
                            let response = pending.await;
                            send(&socket, client, encode(response, limit, timer)).await;
                        });
                    }
                }
            }
        }
    }
}

fn encode(response: Message, limit: u16, timer: Option<RequestTimer>) -> Option<Vec<u8>> {
    let code = response.metadata.response_code;
    let bytes = message::encode_response(response, limit)?;
    if let Some(timer) = timer {
        timer.finish(code, bytes.len());
    }
    Some(bytes)
}

async fn send(socket: &UdpSocket, client: SocketAddr, response: Option<Vec<u8>>) {
    if let Some(bytes) = response
        && let Err(error) = socket.send_to(&bytes, client).await
    {
        tracing::debug!(%client, %error, "failed to send DNS response");
    }
}

async fn serve_tcp(
    listener: TcpListener,
    resolver: Arc<DnsResolver>,
    max_connections: usize,
    idle_timeout: Duration,
) {
    let permits = Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS)));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, client)) => {
                let resolver = resolver.clone();
                tokio::spawn(async move {
                    serve_connection(stream, client.ip(), &resolver, idle_timeout).await;
                    drop(permit);
                });
            }
            // `accept` usually fails because of the file descriptor limit, so back off until other
            // connections have closed.
            Err(error) => {
                tracing::debug!(%error, "failed to accept DNS connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Serves queries one at a time until the client is idle, disconnects, or sends something that is not a DNS query.
async fn serve_connection(
    mut stream: TcpStream,
    client: IpAddr,
    resolver: &DnsResolver,
    idle_timeout: Duration,
) -> Option<()> {
    let _ = stream.set_nodelay(true);
    loop {
        let question = timeout(idle_timeout, read_frame(&mut stream)).await.ok()??;
        let (response, timer) = match message::parse_request(&question) {
            ParsedRequest::Ignore => return None,
            ParsedRequest::Rejected(response) => (response, None),
            ParsedRequest::Valid(request, query) => {
                let arrival = Arrival { protocol: "tcp", client, bytes: question.len() };
                let timer = resolver
                    .metrics
                    .as_ref()
                    .map(|metrics| metrics.record_request(&arrival, &request, &query));

                match resolver.resolve(client, request, query) {
                    QueryResolution::Ready(response) => (response, timer),
                    QueryResolution::Pending(pending) => (pending.await, timer),
                }
            }
        };
        let bytes = encode(response, u16::MAX, timer)?;
        let mut framed = u16::try_from(bytes.len()).ok()?.to_be_bytes().to_vec();
        framed.extend_from_slice(&bytes);
        timeout(idle_timeout, stream.write_all(&framed)).await.ok()?.ok()?;
    }
}

async fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let length = stream.read_u16().await.ok()?;
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await.ok()?;
    Some(message)
}
