//! Relays the datagrams of a UDP listener.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::interval;
use tokio_util::task::AbortOnDropHandle;

use super::RelayLimits;
use super::activity::LastActivity;
use super::limits::RelayPermit;
use crate::forwarding::upstream::connect_udp;
use crate::protocol::listener_key::ListenerKey;
use crate::routing::gateway::{StreamRoute, StreamRule};
use crate::server::forward::RequestForwarder;

const MAX_DATAGRAM: usize = 65_535;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// At the limit, one in this many flows is evicted at once, so that a flood does not sort them for each datagram.
const EVICTED_SHARE: usize = 8;

/// A UDP listener's socket, and the flow of each client address.
pub(crate) struct UdpRelay {
    socket: Arc<UdpSocket>,
    key: ListenerKey,
    forwarder: Arc<RequestForwarder>,
    limits: RelayLimits,
    flows: HashMap<SocketAddr, Flow>,
}

/// The datagrams between one client address and one endpoint.
struct Flow {
    endpoint: SocketAddr,
    upstream: Arc<UdpSocket>,
    activity: Arc<LastActivity>,
    replies: AbortOnDropHandle<()>,
    _permit: RelayPermit,
}

/// The reason why a client's datagram is dropped.
#[derive(Debug, thiserror::Error)]
enum UdpRelayError {
    #[error("no route matches")]
    NoRoute,
    #[error("the route has no valid backend")]
    NoBackend,
    #[error("the service has no endpoints")]
    NoEndpoints,
    #[error("too many UDP flows")]
    TooManyFlows,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl UdpRelay {
    pub(crate) fn new(
        socket: UdpSocket,
        key: ListenerKey,
        forwarder: Arc<RequestForwarder>,
        limits: RelayLimits,
    ) -> Self {
        Self { socket: Arc::new(socket), key, forwarder, limits, flows: HashMap::new() }
    }

    /// Relays datagrams. Never returns.
    pub(crate) async fn run(mut self) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        let mut sweeps = interval(SWEEP_INTERVAL);
        loop {
            tokio::select! {
                received = self.socket.recv_from(&mut buffer) => {
                    // The socket serves all clients, so a failure with one datagram must not stop it.
                    let Ok((length, client)) = received else { continue };
                    if let Err(error) = self.forward(client, &buffer[..length]).await {
                        tracing::debug!(%client, %error, "dropped a datagram");
                        self.flows.remove(&client);
                    }
                }
                _ = sweeps.tick() => self.flows.retain(|_, flow| !flow.replies.is_finished()),
            }
        }
    }

    async fn forward(&mut self, client: SocketAddr, datagram: &[u8]) -> Result<(), UdpRelayError> {
        let route = self.forwarder.rules.read().gateways.find_stream(&self.key, "");
        let StreamRoute::Relay(rule) = route else { return Err(UdpRelayError::NoRoute) };

        // A flow is replaced once it has timed out, or its endpoint has left the route.
        let flow = match self.flows.remove(&client) {
            Some(flow) if !flow.replies.is_finished() && rule.has_endpoint(flow.endpoint) => flow,
            stale => {
                // Its permit may be the one that the new flow needs.
                drop(stale);
                self.open_flow(client, &rule).await?
            }
        };
        flow.activity.touch();
        flow.upstream.send(datagram).await?;
        self.flows.insert(client, flow);
        Ok(())
    }

    async fn open_flow(&mut self, client: SocketAddr, rule: &StreamRule) -> Result<Flow, UdpRelayError> {
        let backend = rule.pick_backend().ok_or(UdpRelayError::NoBackend)?;
        let endpoint = backend.endpoints_from(None).next().ok_or(UdpRelayError::NoEndpoints)?;
        let permit = match self.limits.try_acquire() {
            Some(permit) => permit,
            None => {
                self.evict_least_recently_used();
                self.limits.try_acquire().ok_or(UdpRelayError::TooManyFlows)?
            }
        };

        // Each flow has a socket of its own, which tells whose client a reply is for.
        let upstream = Arc::new(connect_udp(endpoint).await?);
        let activity = Arc::new(LastActivity::now());

        // The end of this task marks the flow as expired.
        let idle_timeout = self.forwarder.config.udp_idle_timeout;
        let from = upstream.clone();
        let to = self.socket.clone();
        let tracked = activity.clone();
        let replies = tokio::spawn(async move {
            tokio::select! {
                () = relay_replies(&from, &to, client, &tracked) => {}
                () = tracked.idle_for(idle_timeout) => {}
            }
        });
        Ok(Flow { endpoint, upstream, activity, replies: AbortOnDropHandle::new(replies), _permit: permit })
    }

    fn evict_least_recently_used(&mut self) {
        let mut flows: Vec<_> =
            self.flows.iter().map(|(client, flow)| (flow.activity.get(), *client)).collect();
        flows.sort_unstable();
        for (_, client) in &flows[..flows.len().div_ceil(EVICTED_SHARE)] {
            self.flows.remove(client);
        }
    }
}

/// Sends an endpoint's datagrams to the client, until receiving fails.
async fn relay_replies(
    upstream: &UdpSocket,
    listener: &UdpSocket,
    client: SocketAddr,
    activity: &LastActivity,
) {
    while upstream.readable().await.is_ok() {
        // Allocated for each datagram, since most flows are idle.
        let mut datagram = Vec::with_capacity(MAX_DATAGRAM);
        match upstream.try_recv_buf(&mut datagram) {
            Ok(_) => {
                activity.touch();
                // Any datagram may be lost, so one that cannot be sent does not end the flow.
                _ = listener.send_to(&datagram, client).await;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => {
                tracing::debug!(%client, %error, "ending a UDP flow, since receiving from its endpoint failed");
                return;
            }
        }
    }
}
