//! Copies TCP connections and UDP flows between network namespaces.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_programs::host;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::names;
use super::nodes::Nodes;
use super::route::{Route, Target};
use crate::named::Protocol;
use crate::named::plan::HOST_NAMES;

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The limit for each listener. Further connections wait, and further flows are dropped.
const MAX_FLOWS: usize = 4096;
const MAX_QUEUED_DATAGRAMS: usize = 64;
/// The limit for all flows of a listener. Further datagrams are dropped.
const MAX_QUEUED_BYTES: usize = 16 << 20;
const MAX_DATAGRAM_BYTES: usize = 1 << 16;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// A flow ends before its conntrack entry does, after which the client's port may lead somewhere else.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_secs(28);
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits concurrent lookups, each of which takes a thread.
static CONNTRACK_LOOKUPS: Semaphore = Semaphore::const_new(4);

/// A bound socket. It needs no runtime, so it can be created on a thread in another namespace.
pub(super) enum Listener {
    Tcp(std::net::TcpListener),
    Udp(std::net::UdpSocket),
}

impl Listener {
    pub(super) fn bind(protocol: Protocol, address: SocketAddr) -> io::Result<Self> {
        match protocol {
            Protocol::Tcp => std::net::TcpListener::bind(address).map(Self::Tcp),
            Protocol::Udp => std::net::UdpSocket::bind(address).map(Self::Udp),
        }
    }

    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(socket) => socket.local_addr(),
            Self::Udp(socket) => socket.local_addr(),
        }
    }
}

#[derive(Clone)]
pub(super) struct Relay {
    pub(super) nodes: Arc<Nodes>,
    pub(super) target: Target,
}

impl Relay {
    /// Serves until the future is dropped, which also ends the connections.
    pub(super) async fn serve(self, listener: Listener) -> io::Result<()> {
        match listener {
            Listener::Tcp(socket) => {
                socket.set_nonblocking(true)?;
                self.serve_tcp(TcpListener::from_std(socket)?).await
            }
            Listener::Udp(socket) => {
                socket.set_nonblocking(true)?;
                self.serve_udp(Arc::new(UdpSocket::from_std(socket)?)).await
            }
        }
    }

    async fn serve_tcp(self, listener: TcpListener) -> ! {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < MAX_FLOWS => match accepted {
                    Ok((client, _)) => _ = connections.spawn(self.clone().relay_tcp(client)),
                    Err(error) => {
                        tracing::debug!(%error, "failed to accept a connection to relay, retrying");
                        sleep(RETRY_DELAY).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn relay_tcp(self, mut client: TcpStream) {
        if let Err(error) = self.copy_tcp(&mut client).await {
            tracing::debug!(%error, destination = ?self.target, "relayed connection failed");
            // A reset tells the client of the failure, whereas a plain close would look like an empty response.
            let _closed = sockopt::set_socket_linger(&client, Some(Duration::ZERO));
        }
    }

    async fn copy_tcp(&self, client: &mut TcpStream) -> io::Result<()> {
        let original = async { Ok(sockopt::ip_original_dst(&*client)?.into()) };
        let mut server = self.target.route(&self.nodes, original).await?.connect_tcp().await?;

        for stream in [&*client, &server] {
            stream.set_nodelay(true)?;
            sockopt::set_socket_keepalive(stream, true)?;
            sockopt::set_tcp_keepidle(stream, KEEPALIVE_INTERVAL)?;
            sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
        }
        tokio::io::copy_bidirectional(client, &mut server).await.map(drop)
    }

    async fn serve_udp(self, socket: Arc<UdpSocket>) -> ! {
        let mut queues: HashMap<SocketAddr, mpsc::Sender<QueuedDatagram>> = HashMap::new();
        let mut flows = JoinSet::new();
        let budget = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));

        loop {
            let (datagram, client) = match receive(&socket).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive a datagram to relay, retrying");
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };

            // A client whose flow has ended gets a new one.
            let flows_before = flows.len();
            while flows.try_join_next().is_some() {}
            if flows.len() < flows_before {
                queues.retain(|_, queue| !queue.is_closed());
            }

            // A datagram over any of the limits is dropped. Waiting for one flow would hold up all the others.
            let Some(datagram) = QueuedDatagram::new(datagram, &budget) else { continue };
            if let Some(queue) = queues.get(&client) {
                let _ = queue.try_send(datagram);
            } else if flows.len() < MAX_FLOWS {
                let (queue, queued) = mpsc::channel(MAX_QUEUED_DATAGRAMS);
                // A DNS query is a flow of its own.
                if self.target != Target::Resolver {
                    queues.insert(client, queue);
                }
                flows.spawn(
                    self.clone().relay_udp(UdpFlow { socket: socket.clone(), client, queued }, datagram),
                );
            }
        }
    }

    /// The host's names stand for its LAN address, so that they lead to no listener on its loopback.
    fn address_of(&self, name: &str) -> Option<Ipv4Addr> {
        if !HOST_NAMES.contains(&name) {
            return self.nodes.address_of(name);
        }
        let IpAddr::V4(ip) = host::find_node_ip() else { return None };
        Some(ip).filter(|ip| !ip.is_loopback())
    }

    async fn relay_udp(self, mut flow: UdpFlow, first: QueuedDatagram) -> io::Result<()> {
        let lan = self.nodes.lan.clone();
        let client = flow.client;
        let port = flow.socket.local_addr()?.port();
        let original = async {
            let _permit = CONNTRACK_LOOKUPS.acquire().await;
            tokio::task::spawn_blocking(move || lan.udp_destination(client, port)).await?
        };
        let route = self.target.route(&self.nodes, original).await?;

        if self.target == Target::Resolver {
            let response = match names::answer(&first.payload, |name| self.address_of(name)) {
                Some(response) => response,
                None => resolve(&route, &first.payload).await?,
            };
            return flow.socket.send_to(&response, client).await.map(drop);
        }

        let server = route.connect_udp(*route.addresses.first().ok_or(ErrorKind::HostUnreachable)?)?;
        server.send(&first.payload).await?;
        // The datagram would otherwise count against the listener's budget for as long as the flow lasts.
        drop(first);

        loop {
            tokio::select! {
                Some(datagram) = flow.queued.recv() => server.send(&datagram.payload).await?,
                reply = timeout(UDP_IDLE_TIMEOUT, receive(&server)) => {
                    let (payload, _) = reply??;
                    flow.socket.send_to(&payload, client).await?
                }
            };
        }
    }
}

struct UdpFlow {
    socket: Arc<UdpSocket>,
    client: SocketAddr,
    queued: mpsc::Receiver<QueuedDatagram>,
}

/// A datagram that counts against its listener's budget of bytes until it is dropped.
struct QueuedDatagram {
    payload: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl QueuedDatagram {
    fn new(payload: Vec<u8>, budget: &Arc<Semaphore>) -> Option<Self> {
        let permit = budget.clone().try_acquire_many_owned(payload.len().try_into().ok()?).ok()?;
        Some(Self { payload, _permit: permit })
    }
}

/// Returns the first answer to a DNS query. The next name server is asked when one fails or is slow.
async fn resolve(route: &Route, query: &[u8]) -> io::Result<Vec<u8>> {
    let answer = kube_shared_transport::connect_with(route.addresses.clone(), |server| {
        query_server(route, server, query)
    });
    timeout(DNS_TIMEOUT, answer).await?
}

async fn query_server(route: &Route, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = route.connect_udp(server)?;
    socket.send(query).await?;
    let (answer, _) = receive(&socket).await?;
    Ok(answer)
}

/// Receives a datagram, without holding a buffer while it waits.
async fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    socket.peek_sender().await?;
    let mut buffer = Vec::with_capacity(MAX_DATAGRAM_BYTES);
    let (_, sender) = socket.recv_buf_from(&mut buffer).await?;

    buffer.shrink_to_fit();
    Ok((buffer, sender))
}
