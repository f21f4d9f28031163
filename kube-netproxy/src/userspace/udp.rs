//! Proxies UDP datagrams to endpoints, with a separate endpoint socket for each client address.

use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::UserspaceConfig;
use super::balancer::RoundRobinBalancer;
use crate::Backend;

const MAX_DATAGRAM: usize = 64 * 1024;

struct UdpSession {
    backend: Backend,
    socket: Arc<UdpSocket>,
    last_active: Arc<Mutex<Instant>>,
    _reader: DropGuard,
}

/// Proxies datagrams until `shutdown`.
pub(super) async fn serve(
    listener: UdpSocket,
    balancer: Arc<Mutex<RoundRobinBalancer>>,
    config: UserspaceConfig,
    shutdown: CancellationToken,
) {
    let listener = Arc::new(listener);
    let mut sessions: HashMap<SocketAddr, UdpSession> = HashMap::new();
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        let received = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            received = listener.recv_from(&mut buffer) => received,
        };
        // A client that has gone away causes a receive error, which does not affect other clients.
        let Ok((length, client)) = received else { continue };
        let usable =
            sessions.get(&client).is_some_and(|session| balancer.lock().has_backend(&session.backend));
        if !usable {
            sessions.remove(&client);
            evict_sessions(&mut sessions, &config);
            let Some(session) = open_session(&listener, client, &balancer, &config).await else { continue };
            sessions.insert(client, session);
        }
        if let (Some(session), Some(packet)) = (sessions.get(&client), buffer.get(..length)) {
            *session.last_active.lock() = Instant::now();
            if let Err(error) = session.socket.send(packet).await {
                tracing::debug!(backend = %session.backend, %error, "failed to send datagram to endpoint");
            }
        }
    }
}

/// When the session table is full, evicts timed-out sessions and, if that is not enough, the longest idle session.
fn evict_sessions(sessions: &mut HashMap<SocketAddr, UdpSession>, config: &UserspaceConfig) {
    if sessions.len() < config.udp_sessions {
        return;
    }
    let now = Instant::now();
    sessions.retain(|_, session| now.duration_since(*session.last_active.lock()) < config.udp_timeout);
    if sessions.len() >= config.udp_sessions {
        let oldest =
            sessions.iter().min_by_key(|(_, session)| *session.last_active.lock()).map(|(client, _)| *client);
        oldest.and_then(|client| sessions.remove(&client));
    }
}

async fn open_session(
    listener: &Arc<UdpSocket>,
    client: SocketAddr,
    balancer: &Mutex<RoundRobinBalancer>,
    config: &UserspaceConfig,
) -> Option<UdpSession> {
    let now = Instant::now();
    let backend = balancer.lock().pick(client.ip(), now, false)?;
    let any: SocketAddr = match backend.address.is_ipv4() {
        true => (Ipv4Addr::UNSPECIFIED, 0).into(),
        false => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = Arc::new(UdpSocket::bind(any).await.ok()?);
    socket.connect((backend.address, backend.port)).await.ok()?;
    let last_active = Arc::new(Mutex::new(now));
    let shutdown = CancellationToken::new();
    let relay =
        relay_replies(listener.clone(), client, socket.clone(), last_active.clone(), config.udp_timeout);
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(relay));
    Some(UdpSession { backend, socket, last_active, _reader: shutdown.drop_guard() })
}

/// Relays the endpoint's replies to the client until the session has been idle for `idle_timeout`.
async fn relay_replies(
    listener: Arc<UdpSocket>,
    client: SocketAddr,
    socket: Arc<UdpSocket>,
    last_active: Arc<Mutex<Instant>>,
    idle_timeout: std::time::Duration,
) {
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        match timeout(idle_timeout, socket.recv(&mut buffer)).await {
            Ok(Ok(length)) => {
                *last_active.lock() = Instant::now();
                let _ = listener.send_to(buffer.get(..length).unwrap_or_default(), client).await;
            }
            // The endpoint's port is closed. The client just gets no reply, as with any lost packet.
            Ok(Err(_)) => {}
            Err(_) if last_active.lock().elapsed() >= idle_timeout => return,
            Err(_) => {}
        }
    }
}
