//! Accepts client connections and distributes them over the runtimes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::client_connection::ClientConnection;
use super::forward::RequestForwarder;
use super::relay::{RelayLimits, TcpRelay, UdpRelay};
use super::tls_acceptor::TlsAcceptor;
use crate::config::Config;
use crate::forwarding::client_info::ClientConnectionState;
use crate::forwarding::connection_limiter::ConnectionLimiter;
use crate::forwarding::upstream::{ConnectionPool, limit_unsent_data};
use crate::metrics::Metrics;
use crate::protocol::listener_key::{ListenerKey, SocketProtocol};
use crate::routing::certificates::CertificateResolver;
use crate::server::connection::detect_dead_clients;

/// The length of the listen backlog that a listener has by default.
const DEFAULT_BACKLOG: i32 = 128;
/// The pause after a failed `accept`.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The state shared by all listeners and client connections.
pub(crate) struct ProxyServer {
    pub(crate) forwarder: Arc<RequestForwarder>,
    pub(crate) tasks: TaskTracker,
    metrics: Metrics,
    limiter: Arc<ConnectionLimiter>,
    /// Relayed connections cannot be evicted, so they get only half of the connection limit.
    relayed_connections: RelayLimits,
    udp_flows: RelayLimits,
    /// Never empty.
    workers: Vec<Worker>,
    /// Number of accepted connections, used to pick the next runtime round-robin.
    accepted: AtomicUsize,
}

/// A runtime that serves connections, with its own upstream connection pool.
struct Worker {
    runtime: Handle,
    pool: Arc<ConnectionPool>,
}

impl ProxyServer {
    /// Creates a server. If `runtimes` is empty, connections run on the caller's runtime.
    pub(crate) fn new(config: &Config, metrics: Metrics, runtimes: &[Handle]) -> Self {
        let runtimes = if runtimes.is_empty() { vec![Handle::current()] } else { runtimes.to_vec() };
        let pools = ConnectionPool::with_shared_limit(config, runtimes.len());
        Self {
            forwarder: Arc::new(RequestForwarder::new(config.clone())),
            tasks: TaskTracker::new(),
            metrics,
            limiter: ConnectionLimiter::new(config.connections),
            relayed_connections: RelayLimits::new(config.connections / 2),
            udp_flows: RelayLimits::new(config.connections / 4),
            workers: runtimes
                .into_iter()
                .zip(pools)
                .map(|(runtime, pool)| Worker { runtime, pool })
                .collect(),
            accepted: AtomicUsize::new(0),
        }
    }

    /// Accepts connections on `listener` until `shutdown`, after which its connections take no further requests.
    pub(crate) fn spawn_listener(
        self: &Arc<Self>,
        listener: TcpListener,
        listener_key: ListenerKey,
        certificates: &Arc<CertificateResolver>,
        shutdown: CancellationToken,
    ) {
        let mut tls = None;
        if listener_key.protocol == SocketProtocol::Tls {
            match TlsAcceptor::new(certificates.clone()) {
                Ok(acceptor) => tls = Some(acceptor),
                Err(error) => {
                    tracing::error!(%error, "the installed crypto provider cannot serve HTTPS");
                    return;
                }
            }
        }

        if let Err(error) = detect_dead_clients(&listener, self.forwarder.config.idle_timeout) {
            tracing::warn!(%error, "failed to enable TCP keepalive for the ingress's clients");
        }
        if let Err(error) = limit_unsent_data(&(&listener).into()) {
            tracing::debug!(%error, "failed to limit the unsent data of the ingress's clients");
        }

        // The default backlog drops the handshakes of a burst, which clients repeat only after a second or more.
        let backlog = i32::try_from(self.forwarder.config.connections).unwrap_or(i32::MAX);
        if let Err(error) = SockRef::from(&listener).listen(backlog.max(DEFAULT_BACKLOG)) {
            tracing::warn!(%error, "failed to raise the ingress's listen backlog");
        }

        // Only a Gateway's own sockets have TCP and TLS listeners.
        let mut relay = None;
        if listener_key.gateway.is_some() && listener_key.protocol != SocketProtocol::Http {
            let limits = self.relayed_connections.for_socket();
            relay = Some(Arc::new(TcpRelay::new(limits, tls.as_ref(), shutdown.clone())));
        }

        let server = self.clone();
        self.tasks.spawn(async move {
            loop {
                let accept = server.accept(&listener, &listener_key, tls.clone(), relay.clone(), &shutdown);
                let Some(accepted) = shutdown.run_until_cancelled(accept).await else { return };
                if let Err(error) = accepted {
                    // `accept` usually fails because of the file descriptor limit, so back off until other
                    // connections have closed.
                    tracing::debug!(%error, "failed to accept connection");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        });
    }

    /// Relays the datagrams of `socket` on the next runtime until `shutdown`.
    pub(crate) fn spawn_udp_listener(
        &self,
        socket: UdpSocket,
        listener_key: ListenerKey,
        shutdown: CancellationToken,
    ) -> std::io::Result<()> {
        let _runtime_guard = self.next_worker().runtime.enter();
        let socket = UdpSocket::from_std(socket.into_std()?)?;
        let relay = UdpRelay::new(socket, listener_key, self.forwarder.clone(), self.udp_flows.for_socket());
        self.tasks.spawn(shutdown.run_until_cancelled_owned(relay.run()));
        Ok(())
    }

    fn next_worker(&self) -> &Worker {
        &self.workers[self.accepted.fetch_add(1, Ordering::Relaxed) % self.workers.len()]
    }

    /// Accepts one connection and spawns it on the next runtime, round-robin.
    async fn accept(
        &self,
        listener: &TcpListener,
        listener_key: &ListenerKey,
        tls: Option<TlsAcceptor>,
        relay: Option<Arc<TcpRelay>>,
        shutdown: &CancellationToken,
    ) -> std::io::Result<()> {
        let (stream, peer) = listener.accept().await?;
        let shutdown = shutdown.child_token();
        // Wait for a permit under the connection limit; further connections stay in the listen backlog
        // meanwhile. The permit is acquired after accepting, since otherwise every idle listener would hold
        // one.
        let permit = self.limiter.acquire(shutdown.clone()).await;
        let Worker { runtime, pool } = self.next_worker();
        let client_info = Arc::new(ClientConnectionState::new(
            peer,
            listener_key.clone(),
            pool.clone(),
            &self.metrics,
            permit,
        ));
        let connection = ClientConnection { forwarder: self.forwarder.clone(), client_info, shutdown };
        // Enter the target runtime, so that the socket is registered with its I/O driver.
        let _runtime_guard = runtime.enter();
        self.tasks.spawn(connection.serve(TcpStream::from_std(stream.into_std()?)?, tls, relay));
        Ok(())
    }

    /// Periodically closes idle upstream connections. Never returns.
    pub(crate) async fn sweep_pools(&self) {
        loop {
            sleep(ConnectionPool::SWEEP_INTERVAL).await;
            for worker in &self.workers {
                worker.pool.sweep();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    /// Checks that a client that has sent `bytes` and stalls loses its connection to the next client.
    async fn check_eviction(protocol: SocketProtocol, bytes: &[u8]) {
        let config = Config { connections: 1, idle_timeout: Duration::from_secs(3600), ..Config::default() };
        let server = Arc::new(ProxyServer::new(&config, Metrics::default(), &[]));
        server.forwarder.loaded.send_replace(true);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let key = ListenerKey { gateway: None, port: address.port(), protocol };
        server.spawn_listener(listener, key, &Arc::default(), CancellationToken::new());

        let mut stalled = TcpStream::connect(address).await.unwrap();
        stalled.write_all(bytes).await.unwrap();
        let _next = TcpStream::connect(address).await.unwrap();
        let closed = timeout(Duration::from_secs(30), stalled.read_to_end(&mut Vec::new())).await;
        assert!(matches!(closed, Ok(Ok(_))), "{closed:?} after {}", bytes.escape_ascii());
    }

    #[tokio::test]
    async fn stalled_tls_handshake_makes_room_at_connection_limit() {
        check_eviction(SocketProtocol::Tls, &[0x16, 3, 1]).await;
    }

    #[tokio::test]
    async fn unfinished_request_makes_room_at_connection_limit() {
        let check = |text: &'static str| check_eviction(SocketProtocol::Http, text.as_bytes());
        tokio::join!(
            check(""),
            check("GET / HTTP/1.1\r\n"),
            check("GET / HTTP/1.1\r\nHost: a.test\r\n\r\nGET / HTTP/1.1\r\n"),
            check("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 9\r\n\r\npart"),
            check("PRI * HTTP/2.0\r\n"),
            check("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        );
    }
}
