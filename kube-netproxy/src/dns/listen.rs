//! The DNS server's UDP and TCP listeners.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::Message;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::Config;
use super::fairness::{ClientLimiter, Datagram, QueryQueue};
use super::framing::{read_frame, write_frame};
use super::message::{self, ParsedRequest};
use super::metrics::{Arrival, RequestTimer};
use super::resolver::{DnsResolver, QueryResolution};

/// The most UDP queries that wait for their turn.
const MAX_QUEUED: usize = 2048;
/// The most datagrams that are read between two answers: about as many as the socket holds.
const MAX_READS: usize = 256;
/// The size of the buffer for a UDP query. The kernel cuts off a longer one.
const MAX_QUERY_BYTES: usize = 4096;
/// The pause after a failed `accept`.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Serves DNS until the future is dropped.
pub(super) async fn serve(udp: UdpSocket, tcp: TcpListener, resolver: Arc<DnsResolver>, config: &Config) {
    tokio::join!(
        serve_udp(udp, resolver.clone()),
        serve_tcp(tcp, resolver, config.connections, config.idle_timeout)
    );
}

async fn serve_udp(socket: UdpSocket, resolver: Arc<DnsResolver>) {
    let socket = Arc::new(socket);
    let mut buffer = [0; MAX_QUERY_BYTES];
    let mut queue = QueryQueue::new(MAX_QUEUED);
    loop {
        if queue.is_empty() {
            // Ignore UDP receive errors, which only report that an earlier response could not be delivered.
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            queue.push(client, buffer.get(..length).unwrap_or_default());
        } else {
            // This loop would otherwise never yield while queries keep arriving.
            consume_budget().await;
        }

        // Drain the socket before each answer, so that the fair queue decides what is dropped, not the kernel.
        for _ in 0..MAX_READS {
            let Ok((length, client)) = socket.try_recv_from(&mut buffer) else { break };
            queue.push(client, buffer.get(..length).unwrap_or_default());
        }
        if let Some(datagram) = queue.pop() {
            answer_datagram(&socket, &resolver, datagram).await;
        }
    }
}

async fn answer_datagram(socket: &Arc<UdpSocket>, resolver: &DnsResolver, datagram: Datagram) {
    let Datagram { client, bytes } = datagram;
    let (request, query) = match message::parse_request(&bytes) {
        ParsedRequest::Ignore => return,
        ParsedRequest::Rejected(response) => {
            return send(socket, client, encode(response, u16::MAX, None)).await;
        }
        ParsedRequest::Valid(request, query) => (request, query),
    };

    let limit = message::udp_limit(&request);
    let arrival = Arrival { protocol: "udp", client: client.ip(), bytes: bytes.len() };
    let timer = resolver.metrics.as_ref().map(|metrics| metrics.record_request(&arrival, &request, &query));
    match resolver.resolve(client.ip(), request, query) {
        QueryResolution::Ready(response) => send(socket, client, encode(response, limit, timer)).await,
        QueryResolution::Pending(pending) => {
            let socket = socket.clone();
            tokio::spawn(async move {
                let response = pending.await;
                send(&socket, client, encode(response, limit, timer)).await;
            });
        }
    }
}

fn encode(response: Message, limit: u16, timer: Option<RequestTimer>) -> Option<Vec<u8>> {
    let code = response.metadata.response_code;
    let Some(bytes) = message::encode_response(response, limit) else {
        tracing::debug!(?code, "failed to encode a DNS response, so the query stays unanswered");
        return None;
    };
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
    let limiter = ClientLimiter::new(max_connections);
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                // Making the connection wait would also block all that are behind it in the listen backlog.
                let Some(permit) = limiter.try_acquire(client.ip()) else {
                    tracing::debug!(%client, "closed a DNS connection, since its client has too many");
                    continue;
                };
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
                tokio::time::sleep(ACCEPT_BACKOFF).await;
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
) {
    // Without this option, responses are only slower.
    let _ = stream.set_nodelay(true);

    while let Ok(Ok(question)) = timeout(idle_timeout, read_frame(&mut stream)).await {
        let Some(response) = answer_frame(&question, client, resolver).await else { return };
        let sent = timeout(idle_timeout, write_frame(&mut stream, &response)).await;
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}

/// Returns the encoded response to a message that arrived over TCP, or `None` if it gets none.
async fn answer_frame(question: &[u8], client: IpAddr, resolver: &DnsResolver) -> Option<Vec<u8>> {
    let (request, query) = match message::parse_request(question) {
        ParsedRequest::Ignore => return None,
        ParsedRequest::Rejected(response) => return encode(response, u16::MAX, None),
        ParsedRequest::Valid(request, query) => (request, query),
    };

    let arrival = Arrival { protocol: "tcp", client, bytes: question.len() };
    let timer = resolver.metrics.as_ref().map(|metrics| metrics.record_request(&arrival, &request, &query));
    let response = match resolver.resolve(client, request, query) {
        QueryResolution::Ready(response) => response,
        QueryResolution::Pending(pending) => pending.await,
    };
    encode(response, u16::MAX, timer)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use hickory_proto::op::{MessageType, OpCode, Query, ResponseCode};
    use hickory_proto::rr::{Name, RecordType};
    use tokio::net::TcpSocket;

    use tokio::io::AsyncWriteExt;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    /// Starts a server, and returns its UDP and TCP addresses.
    async fn start(config: Config) -> (SocketAddr, SocketAddr) {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = (udp.local_addr().unwrap(), tcp.local_addr().unwrap());
        let resolver = DnsResolver::new(&config, [].into(), fastrand::Rng::new()).unwrap();
        resolver.synced.store(true, Ordering::Relaxed);
        tokio::spawn(async move { serve(udp, tcp, resolver.into(), &config).await });
        addresses
    }

    fn query(name: &str) -> Vec<u8> {
        let mut message = Message::new(1, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
        message.to_vec().unwrap()
    }

    async fn receive(socket: &UdpSocket) -> Message {
        let mut buffer = [0; 512];
        let length = timeout(DEADLINE, socket.recv(&mut buffer)).await.unwrap().unwrap();
        Message::from_vec(&buffer[..length]).unwrap()
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn open_dns_connections_of_one_client_leave_room_for_another() {
        let (_, server) =
            start(Config { connections: 2, idle_timeout: DEADLINE * 2, ..Config::default() }).await;
        let _held = [TcpStream::connect(server).await.unwrap(), TcpStream::connect(server).await.unwrap()];

        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        let mut other = socket.connect(server).await.unwrap();
        let question = query("10-0-0-1.a.pod.cluster.local.");
        other.write_u16(question.len().try_into().unwrap()).await.unwrap();
        other.write_all(&question).await.unwrap();

        let response = timeout(DEADLINE, read_frame(&mut other)).await.unwrap().unwrap();
        assert_eq!(Message::from_vec(&response).unwrap().answers[0].data.to_string(), "10.0.0.1");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn hanging_dns_queries_of_one_client_leave_room_for_another() {
        let upstream = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let upstreams = vec![upstream.local_addr().unwrap()];
        let config = Config { upstreams, in_flight: 2, upstream_timeout: DEADLINE * 2, ..Config::default() };
        let (server, _) = start(config).await;

        let greedy = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        greedy.send_to(&query("a.test."), server).await.unwrap();
        receive(&upstream).await;
        greedy.send_to(&query("b.test."), server).await.unwrap();
        assert_eq!(receive(&greedy).await.metadata.response_code, ResponseCode::ServFail);

        let other = UdpSocket::bind("127.0.0.2:0").await.unwrap();
        other.send_to(&query("c.test."), server).await.unwrap();
        assert_eq!(receive(&upstream).await.queries[0].name.to_ascii(), "c.test.");
    }
}
