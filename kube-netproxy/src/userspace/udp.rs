//! Proxies UDP datagrams to endpoints, with a separate endpoint socket for each client address.

use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::UserspaceConfig;
use super::balancer::{Attempt, RoundRobinBalancer};
use crate::Backend;

const MAX_DATAGRAM: usize = 64 * 1024;

struct UdpSession {
    backend: Backend,
    socket: Arc<UdpSocket>,
    last_active: Arc<Mutex<Instant>>,
    /// Ends when the session has timed out, after which the client needs a new one.
    relay: AbortOnDropHandle<()>,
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

        let usable = sessions.get(&client).is_some_and(|session| {
            !session.relay.is_finished() && balancer.lock().has_backend(&session.backend)
        });
        if !usable {
            sessions.remove(&client);
            evict_sessions(&mut sessions, &config);
            let Some(session) = open_session(&listener, client, &balancer, &config).await else { continue };
            sessions.insert(client, session);
        }
        if let Some(session) = sessions.get(&client)
            && let Some(packet) = buffer.get(..length)
        {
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
    if sessions.len() >= config.udp_sessions
        && let Some((&oldest, _)) = sessions.iter().min_by_key(|(_, session)| *session.last_active.lock())
    {
        sessions.remove(&oldest);
    }
}

async fn open_session(
    listener: &Arc<UdpSocket>,
    client: SocketAddr,
    balancer: &Mutex<RoundRobinBalancer>,
    config: &UserspaceConfig,
) -> Option<UdpSession> {
    let now = Instant::now();
    let backend = balancer.lock().pick(client.ip(), now, Attempt::First)?;
    let socket = match connect(backend).await {
        Ok(socket) => Arc::new(socket),
        Err(error) => {
            tracing::debug!(%backend, %error, "failed to open a socket to the endpoint, dropping the datagram");
            return None;
        }
    };

    let last_active = Arc::new(Mutex::new(now));
    let relay =
        relay_replies(listener.clone(), client, socket.clone(), last_active.clone(), config.udp_timeout);
    Some(UdpSession { backend, socket, last_active, relay: AbortOnDropHandle::new(tokio::spawn(relay)) })
}

async fn connect(backend: Backend) -> std::io::Result<UdpSocket> {
    let any: SocketAddr = if backend.address.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect((backend.address, backend.port)).await?;
    Ok(socket)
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
                // A reply that cannot be sent is lost, as any datagram may be.
                let _ = listener.send_to(buffer.get(..length).unwrap_or_default(), client).await;
            }
            // The endpoint's port is closed. The client just gets no reply, as with any lost packet.
            Ok(Err(_)) => {}
            Err(_elapsed) => {
                // The client's own datagrams keep the session alive, even if the endpoint never replies.
                if last_active.lock().elapsed() >= idle_timeout {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Frontend, FrontendAction, Masquerade};

    const DEADLINE: Duration = Duration::from_secs(20);

    async fn exchange(client: &UdpSocket, endpoint: &UdpSocket) {
        let mut buffer = [0; 8];
        client.send(b"ping").await.unwrap();
        let (_, proxy) = timeout(DEADLINE, endpoint.recv_from(&mut buffer)).await.unwrap().unwrap();
        endpoint.send_to(b"pong", proxy).await.unwrap();

        let length = timeout(DEADLINE, client.recv(&mut buffer)).await.expect("no reply").unwrap();
        assert_eq!(&buffer[..length], b"pong");
    }

    #[tokio::test]
    async fn udp_client_gets_replies_after_its_session_timed_out() {
        let endpoint = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = endpoint.local_addr().unwrap();
        let frontend = Frontend {
            service: "default/dns:".into(),
            target: FrontendAction::Balance([Backend { address: address.ip(), port: address.port() }].into()),
            local: None,
            affinity: None,
            masquerade: Masquerade::Outside,
        };
        let balancer = Arc::new(Mutex::new(RoundRobinBalancer::new(Arc::new(frontend))));
        let listener = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.connect(listener.local_addr().unwrap()).await.unwrap();
        let config = UserspaceConfig::default();
        tokio::spawn(serve(listener, balancer, config.clone(), CancellationToken::new()));
        exchange(&client, &endpoint).await;

        tokio::time::pause();
        tokio::time::sleep(config.udp_timeout * 3).await;
        tokio::time::resume();

        exchange(&client, &endpoint).await;
    }
}
