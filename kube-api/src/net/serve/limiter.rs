//! Limits open connections, in total and per peer, and evicts idle connections to admit new ones.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The time after its last request during which a connection cannot be evicted. The next request may be on
/// its way, and clients pause while reading a large response.
const EVICTION_GRACE: Duration = Duration::from_secs(5);

/// The maximum number of consecutive requests that a client may cancel before their response. Each one wastes
/// work, and HTTP/2 allows opening and resetting streams without limit.
const MAX_CANCELLED_REQUESTS: usize = 1_000;

/// Limits a server's open connections, in total and per peer.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    max: usize,
    max_per_peer: usize,
    table: Mutex<ConnectionTable>,
    released: Notify,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    next_id: u64,
    /// The open connections, oldest first.
    connections: BTreeMap<u64, Arc<ConnectionState>>,
    peers: HashMap<IpAddr, usize>,
}

/// The outcome of trying to admit a connection.
#[derive(Debug)]
enum ConnectionAcquireOutcome {
    Granted(u64, Arc<ConnectionState>),
    /// The peer is at its limit, and none of its connections can be evicted.
    PeerLimitReached,
    /// The server is at its limit, and no connection can be evicted.
    ServerFull,
}

impl ConnectionLimiter {
    pub(super) fn new(max: usize, max_per_peer: usize) -> Arc<Self> {
        Arc::new(Self { max, max_per_peer, table: Mutex::default(), released: Notify::new() })
    }

    /// Admits a connection from `peer`, evicting an idle one if necessary, and waits while the server is
    /// full. Returns `None` if the peer is at its limit. Only one task may wait at a time.
    pub(super) async fn acquire(self: &Arc<Self>, peer: IpAddr) -> Option<ConnectionPermit> {
        let peer = peer_key(peer);
        loop {
            match self.table.lock().try_admit(peer, self.max, self.max_per_peer) {
                ConnectionAcquireOutcome::Granted(id, state) => {
                    return Some(ConnectionPermit { limiter: Arc::clone(self), id, state });
                }
                ConnectionAcquireOutcome::PeerLimitReached => return None,
                ConnectionAcquireOutcome::ServerFull => {}
            }
            // `Notify` stores a permit, so a release just before this wait is not missed. A timeout is also
            // a reason to try again, because an idle connection may have become evictable.
            let _ = tokio::time::timeout(EVICTION_GRACE, self.released.notified()).await;
        }
    }

    /// Evicts one idle connection to free its file descriptor.
    pub(super) fn evict_idle(&self) {
        self.table.lock().evict_one(|_| true);
    }
}

impl ConnectionTable {
    fn try_admit(&mut self, peer: IpAddr, max: usize, max_per_peer: usize) -> ConnectionAcquireOutcome {
        let peer_count = self.peers.get(&peer).copied().unwrap_or_default();
        if peer_count >= max_per_peer && !self.evict_one(|state| state.peer == peer) {
            return ConnectionAcquireOutcome::PeerLimitReached;
        }
        if self.connections.len() >= max && !self.evict_one(|_| true) {
            return ConnectionAcquireOutcome::ServerFull;
        }
        let id = self.next_id;
        let state = Arc::new(ConnectionState::new(peer));
        self.next_id += 1;
        self.connections.insert(id, Arc::clone(&state));
        *self.peers.entry(peer).or_default() += 1;
        ConnectionAcquireOutcome::Granted(id, state)
    }

    /// Evicts the oldest connection that never sent a request, or else the oldest idle one.
    fn evict_one(&mut self, is_candidate: impl Fn(&ConnectionState) -> bool) -> bool {
        let victim = self
            .oldest(|state| state.is_unused() && is_candidate(state))
            .or_else(|| self.oldest(|state| state.is_evictable() && is_candidate(state)));
        let Some(id) = victim else { return false };

        if let Some(state) = self.remove(id) {
            state.evicted.cancel();
        }
        true
    }

    /// Returns the ID of the oldest connection that matches.
    fn oldest(&self, matches: impl Fn(&ConnectionState) -> bool) -> Option<u64> {
        self.connections.iter().find(|(_, state)| matches(state)).map(|(id, _)| *id)
    }

    fn remove(&mut self, id: u64) -> Option<Arc<ConnectionState>> {
        let state = self.connections.remove(&id)?;
        if let Some(count) = self.peers.get_mut(&state.peer) {
            *count -= 1;
            if *count == 0 {
                self.peers.remove(&state.peer);
            }
        }
        Some(state)
    }
}

/// Returns the key for per-peer limits. An IPv6 address maps to its /64, because one client usually controls
/// the whole prefix.
pub(super) fn peer_key(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from(u128::from(address) >> 64 << 64)),
        v4 => v4,
    }
}

/// A permit that counts one connection toward the connection limits, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
    pub(super) state: Arc<ConnectionState>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.table.lock().remove(self.id);
        self.limiter.released.notify_one();
    }
}

/// The request activity of one connection.
#[derive(Debug)]
pub(super) struct ConnectionState {
    peer: IpAddr,
    /// Cancelled to close the connection, on eviction or after too many cancelled requests.
    pub(super) evicted: CancellationToken,
    opened_at: Instant,
    /// The number of in-flight requests.
    requests: AtomicUsize,
    /// The number of times that a request has become active.
    activations: AtomicUsize,
    /// The time when the last request ended, in milliseconds after `opened_at`.
    idle_since_millis: AtomicU64,
    /// The number of requests that the client has cancelled since the last response.
    cancelled_requests: AtomicUsize,
}

impl ConnectionState {
    fn new(peer: IpAddr) -> Self {
        Self {
            peer,
            evicted: CancellationToken::new(),
            opened_at: Instant::now(),
            requests: AtomicUsize::new(0),
            activations: AtomicUsize::new(0),
            idle_since_millis: AtomicU64::new(0),
            cancelled_requests: AtomicUsize::new(0),
        }
    }

    pub(super) fn request_started(&self) {
        self.activations.fetch_add(1, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn request_finished(&self) {
        let now = u64::try_from(self.opened_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.idle_since_millis.store(now, Ordering::Relaxed);
        self.requests.fetch_sub(1, Ordering::Release);
    }

    pub(super) fn response_started(&self) {
        self.cancelled_requests.store(0, Ordering::Relaxed);
    }

    pub(super) fn request_cancelled(&self) {
        if self.cancelled_requests.fetch_add(1, Ordering::Relaxed) >= MAX_CANCELLED_REQUESTS {
            self.evicted.cancel();
        }
    }

    /// Returns a number that identifies the next request, or `None` while a request is in flight.
    pub(super) fn awaited_request(&self) -> Option<usize> {
        if self.is_busy() {
            return None;
        }
        Some(self.activations.load(Ordering::Relaxed))
    }

    /// Returns when the connection became idle, or `None` while a request is in flight.
    fn idle_since(&self) -> Option<Instant> {
        if self.is_busy() {
            return None;
        }
        let millis = self.idle_since_millis.load(Ordering::Relaxed);
        Some(self.opened_at + Duration::from_millis(millis))
    }

    fn is_busy(&self) -> bool {
        // This pairs with the release in `request_finished`, so that an idle connection's timestamp is current.
        self.requests.load(Ordering::Acquire) > 0
    }

    fn is_unused(&self) -> bool {
        self.activations.load(Ordering::Relaxed) == 0
    }

    fn is_evictable(&self) -> bool {
        self.idle_since().is_some_and(|since| since.elapsed() >= EVICTION_GRACE)
    }

    /// Completes if the first request does not arrive within `first`, or a later one within `later`.
    pub(super) async fn idle_timeout(&self, first: Duration, later: Duration) {
        loop {
            let limit = if self.is_unused() { first } else { later };
            // While requests are in flight, polling is enough: the connection cannot time out until `limit`
            // has passed.
            let deadline = self.idle_since().unwrap_or_else(Instant::now) + limit;
            if deadline <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(deadline).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    async fn take(limiter: &Arc<ConnectionLimiter>, peer: &str) -> Option<ConnectionPermit> {
        tokio::time::timeout(Duration::from_secs(1), limiter.acquire(ip(peer))).await.ok().flatten()
    }

    #[tokio::test(start_paused = true)]
    async fn connection_limit_evicts_oldest_unused_connection() {
        let limiter = ConnectionLimiter::new(3, 3);
        let busy = take(&limiter, "10.0.0.1").await.unwrap();
        busy.state.request_started();
        let old = take(&limiter, "10.0.0.2").await.unwrap();
        let new = take(&limiter, "10.0.0.3").await.unwrap();
        let next = take(&limiter, "10.0.0.4").await.unwrap();
        assert!(
            old.state.evicted.is_cancelled() && !new.state.evicted.is_cancelled(),
            "the oldest goes first"
        );
        assert!(!busy.state.evicted.is_cancelled());
        for permit in [&new, &next] {
            permit.state.request_started();
        }
        assert!(take(&limiter, "10.0.0.5").await.is_none(), "everybody has a request");
        drop(busy);
        assert!(take(&limiter, "10.0.0.5").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn recently_active_connection_is_not_evicted() {
        let limiter = ConnectionLimiter::new(1, 1);
        let permit = take(&limiter, "10.0.0.1").await.unwrap();
        permit.state.request_started();
        permit.state.request_finished();
        assert!(take(&limiter, "10.0.0.2").await.is_none());
        tokio::time::advance(EVICTION_GRACE).await;
        assert!(take(&limiter, "10.0.0.2").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn per_peer_connection_limit_is_enforced() {
        let limiter = ConnectionLimiter::new(100, 2);
        // A dual-stack socket reports an IPv4 peer as an IPv4-mapped address, which must count as that peer.
        let first = take(&limiter, "10.0.0.1").await.unwrap();
        let second = take(&limiter, "::ffff:10.0.0.1").await.unwrap();
        second.state.request_started();
        let third = take(&limiter, "10.0.0.1").await.unwrap();
        assert!(first.state.evicted.is_cancelled());
        third.state.request_started();
        assert!(take(&limiter, "10.0.0.1").await.is_none());
        assert!(take(&limiter, "::ffff:10.0.0.2").await.is_some());
        drop((first, second));
        assert!(take(&limiter, "10.0.0.1").await.is_some(), "a place that is given back counts once");
        assert_eq!(peer_key(ip("2001:db8::1")), peer_key(ip("2001:db8::ffff:0:0:1")));
        assert_ne!(peer_key(ip("2001:db8::1")), peer_key(ip("2001:db8:0:1::1")));
    }

    #[test]
    fn too_many_cancelled_requests_close_connection() {
        let state = ConnectionState::new(ip("10.0.0.1"));
        (0..MAX_CANCELLED_REQUESTS).for_each(|_| state.request_cancelled());
        state.response_started();
        (0..MAX_CANCELLED_REQUESTS).for_each(|_| state.request_cancelled());
        assert!(!state.evicted.is_cancelled());
        state.request_cancelled();
        assert!(state.evicted.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_timeout_ignores_long_running_request() {
        let state = ConnectionState::new(ip("10.0.0.1"));
        let second = Duration::from_secs(1);
        let took = async |state: &ConnectionState| {
            let start = Instant::now();
            tokio::time::timeout(20 * second, state.idle_timeout(2 * second, 5 * second))
                .await
                .map(|()| start.elapsed())
        };
        assert_eq!(took(&state).await.unwrap(), 2 * second, "the first request has less time");
        state.request_started();
        assert!(took(&state).await.is_err());
        state.request_finished();
        assert_eq!(took(&state).await.unwrap(), 5 * second);
    }
}
