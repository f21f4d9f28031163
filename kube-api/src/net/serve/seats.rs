//! Who is connected, and who gives up the place when there is none left.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A connection that had a request keeps its place for so long after it, whoever wants it: the next request may be on its way, and a
/// large answer is read with pauses.
const SETTLED: Duration = Duration::from_secs(5);

/// So many requests in a row may be given up before they are answered. Each was work for nothing; the protocol allows to open and reset
/// streams without end.
const GIVEN_UP: usize = 1_000;

/// The places of a server.
#[derive(Debug)]
pub(super) struct Seats {
    max: usize,
    max_of_peer: usize,
    table: Mutex<Table>,
    left: Notify,
}

#[derive(Debug, Default)]
struct Table {
    next: u64,
    /// In the order in which they came.
    taken: BTreeMap<u64, Arc<Seat>>,
    peers: HashMap<IpAddr, usize>,
}

/// What came of the wish for a place.
#[derive(Debug)]
enum Wish {
    Granted(u64, Arc<Seat>),
    /// The peer has too many, and all have requests.
    Refused,
    /// All have requests.
    Full,
}

impl Seats {
    pub(super) fn new(max: usize, max_of_peer: usize) -> Arc<Self> {
        Arc::new(Self { max, max_of_peer, table: Mutex::default(), left: Notify::new() })
    }

    /// A place for a connection from `peer`, if need be that of one without a request; waits while there is none. `None`: this peer has
    /// its share. Only one task may wait.
    pub(super) async fn take(self: &Arc<Self>, peer: IpAddr) -> Option<Taken> {
        let peer = network(peer);
        loop {
            match self.table.lock().wish(peer, self.max, self.max_of_peer) {
                Wish::Granted(number, seat) => return Some(Taken { seats: Arc::clone(self), number, seat }),
                Wish::Refused => return None,
                Wish::Full => {}
            }
            // One that leaves in between is remembered.
            let _ = tokio::time::timeout(SETTLED, self.left.notified()).await;
        }
    }

    /// Ends a connection without a request, so that its file descriptor is free.
    pub(super) fn spare_one(&self) {
        self.table.lock().end_one(|_| true);
    }
}

impl Table {
    fn wish(&mut self, peer: IpAddr, max: usize, max_of_peer: usize) -> Wish {
        let of_peer = self.peers.get(&peer).copied().unwrap_or_default();
        if of_peer >= max_of_peer && !self.end_one(|seat| seat.peer == peer) {
            return Wish::Refused;
        }
        if self.taken.len() >= max && !self.end_one(|_| true) {
            return Wish::Full;
        }
        let (number, seat) = (self.next, Arc::new(Seat::new(peer)));
        self.next += 1;
        self.taken.insert(number, Arc::clone(&seat));
        *self.peers.entry(peer).or_default() += 1;
        Wish::Granted(number, seat)
    }

    /// Ends the oldest connection that never had a request, or else the oldest that has none now.
    fn end_one(&mut self, among: impl Fn(&Seat) -> bool) -> bool {
        let find = |fits: fn(&Seat) -> bool| {
            self.taken.iter().find(|(_, seat)| fits(seat) && among(seat)).map(|(number, _)| *number)
        };
        let Some(number) = find(Seat::is_new).or_else(|| find(Seat::is_settled)) else { return false };
        if let Some(seat) = self.leave(number) {
            seat.wanted.cancel();
        }
        true
    }

    fn leave(&mut self, number: u64) -> Option<Arc<Seat>> {
        let seat = self.taken.remove(&number)?;
        if let Some(count) = self.peers.get_mut(&seat.peer) {
            *count -= 1;
            if *count == 0 {
                self.peers.remove(&seat.peer);
            }
        }
        Some(seat)
    }
}

/// Whom an address stands for: whoever has one address of IPv6 has the whole /64.
fn network(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from(u128::from(address) >> 64 << 64)),
        v4 => v4,
    }
}

/// A place that is given back when this is dropped.
#[derive(Debug)]
pub(super) struct Taken {
    seats: Arc<Seats>,
    number: u64,
    pub(super) seat: Arc<Seat>,
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.seats.table.lock().leave(self.number);
        self.seats.left.notify_one();
    }
}

/// What a connection is doing.
#[derive(Debug)]
pub(super) struct Seat {
    peer: IpAddr,
    /// Somebody else needs the place, or deserves it more.
    pub(super) wanted: CancellationToken,
    since: Instant,
    /// Requests in flight.
    requests: AtomicUsize,
    has_asked: AtomicBool,
    /// When the last request ended, in milliseconds after `since`.
    quiet_at: AtomicU64,
    /// Requests that the client gave up since the last answer.
    given_up: AtomicUsize,
}

impl Seat {
    fn new(peer: IpAddr) -> Self {
        Self {
            peer,
            wanted: CancellationToken::new(),
            since: Instant::now(),
            requests: AtomicUsize::new(0),
            has_asked: AtomicBool::new(false),
            quiet_at: AtomicU64::new(0),
            given_up: AtomicUsize::new(0),
        }
    }

    pub(super) fn begin(&self) {
        self.has_asked.store(true, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        let now = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.quiet_at.store(now, Ordering::Relaxed);
        self.requests.fetch_sub(1, Ordering::Release);
    }

    pub(super) fn answered(&self) {
        self.given_up.store(0, Ordering::Relaxed);
    }

    pub(super) fn given_up(&self) {
        if self.given_up.fetch_add(1, Ordering::Relaxed) >= GIVEN_UP {
            self.wanted.cancel();
        }
    }

    /// Since when there has been no request.
    fn quiet_since(&self) -> Option<Instant> {
        let quiet = self.requests.load(Ordering::Acquire) == 0;
        quiet.then(|| self.since + Duration::from_millis(self.quiet_at.load(Ordering::Relaxed)))
    }

    fn is_new(&self) -> bool {
        !self.has_asked.load(Ordering::Relaxed)
    }

    fn is_settled(&self) -> bool {
        self.quiet_since().is_some_and(|since| since.elapsed() >= SETTLED)
    }

    /// Waits until the first request has not come within `first`, or no other within `later`.
    pub(super) async fn idle(&self, first: Duration, later: Duration) {
        loop {
            let limit = if self.is_new() { first } else { later };
            // While there are requests it is enough to look now and then: nobody is idle before `limit` has passed.
            let end = self.quiet_since().unwrap_or_else(Instant::now) + limit;
            if end <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(end).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    async fn take(seats: &Arc<Seats>, peer: &str) -> Option<Taken> {
        tokio::time::timeout(Duration::from_secs(1), seats.take(ip(peer))).await.ok().flatten()
    }

    #[tokio::test(start_paused = true)]
    async fn who_asks_nothing_gives_up_the_place() {
        let seats = Seats::new(3, 3);
        let busy = take(&seats, "10.0.0.1").await.unwrap();
        busy.seat.begin();
        let (old, new) = (take(&seats, "10.0.0.2").await.unwrap(), take(&seats, "10.0.0.3").await.unwrap());
        let next = take(&seats, "10.0.0.4").await.unwrap();
        assert!(old.seat.wanted.is_cancelled() && !new.seat.wanted.is_cancelled(), "the oldest goes first");
        assert!(!busy.seat.wanted.is_cancelled());
        for taken in [&new, &next] {
            taken.seat.begin();
        }
        assert!(take(&seats, "10.0.0.5").await.is_none(), "everybody has a request");
        drop(busy);
        assert!(take(&seats, "10.0.0.5").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_between_requests_is_not_taken_for_the_end() {
        let seats = Seats::new(1, 1);
        let taken = take(&seats, "10.0.0.1").await.unwrap();
        taken.seat.begin();
        taken.seat.end();
        assert!(take(&seats, "10.0.0.2").await.is_none());
        tokio::time::advance(SETTLED).await;
        assert!(take(&seats, "10.0.0.2").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn no_peer_has_more_than_its_share() {
        let seats = Seats::new(100, 2);
        // The same IPv4 host, as a socket for both versions reports it.
        let first = take(&seats, "10.0.0.1").await.unwrap();
        let second = take(&seats, "::ffff:10.0.0.1").await.unwrap();
        second.seat.begin();
        let third = take(&seats, "10.0.0.1").await.unwrap();
        assert!(first.seat.wanted.is_cancelled());
        third.seat.begin();
        assert!(take(&seats, "10.0.0.1").await.is_none());
        assert!(take(&seats, "::ffff:10.0.0.2").await.is_some());
        drop((first, second));
        assert!(take(&seats, "10.0.0.1").await.is_some(), "a place that is given back counts once");
        assert_eq!(network(ip("2001:db8::1")), network(ip("2001:db8::ffff:0:0:1")));
        assert_ne!(network(ip("2001:db8::1")), network(ip("2001:db8:0:1::1")));
    }

    #[test]
    fn requests_are_not_given_up_without_end() {
        let seat = Seat::new(ip("10.0.0.1"));
        (0..GIVEN_UP).for_each(|_| seat.given_up());
        seat.answered();
        (0..GIVEN_UP).for_each(|_| seat.given_up());
        assert!(!seat.wanted.is_cancelled());
        seat.given_up();
        assert!(seat.wanted.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_lasts_is_not_idle() {
        let (seat, second) = (Seat::new(ip("10.0.0.1")), Duration::from_secs(1));
        let took = async |seat: &Seat| {
            let start = Instant::now();
            tokio::time::timeout(20 * second, seat.idle(2 * second, 5 * second))
                .await
                .map(|()| start.elapsed())
        };
        assert_eq!(took(&seat).await.unwrap(), 2 * second, "the first request has less time");
        seat.begin();
        assert!(took(&seat).await.is_err());
        seat.end();
        assert_eq!(took(&seat).await.unwrap(), 5 * second);
    }
}
