//! Shares the DNS server among its clients. A client gets more of a resource only while it holds less than is free, so
//! one alone gets half, and several leave room for the next.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;

/// Limits connections or forwarded queries.
#[derive(Debug)]
pub(super) struct ClientLimiter(Arc<Mutex<PermitCounts>>);

#[derive(Debug)]
struct PermitCounts {
    free: usize,
    held: HashMap<IpAddr, usize>,
}

/// Counts toward a limit until it is dropped.
pub(super) struct ClientPermit {
    counts: Arc<Mutex<PermitCounts>>,
    client: IpAddr,
}

impl ClientLimiter {
    pub(super) fn new(total: usize) -> Self {
        Self(Arc::new(Mutex::new(PermitCounts { free: total, held: HashMap::new() })))
    }

    pub(super) fn try_acquire(&self, client: IpAddr) -> Option<ClientPermit> {
        let mut counts = self.0.lock();
        let held = counts.held.get(&client).copied().unwrap_or_default();
        if held >= counts.free {
            return None;
        }
        counts.free -= 1;
        counts.held.insert(client, held + 1);
        Some(ClientPermit { counts: self.0.clone(), client })
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        counts.free += 1;
        if let Some(held) = counts.held.remove(&self.client)
            && held > 1
        {
            counts.held.insert(self.client, held - 1);
        }
    }
}

pub(super) struct Datagram {
    pub(super) client: SocketAddr,
    pub(super) bytes: Vec<u8>,
}

/// Received queries, which are answered one client after the other. In the socket's own queue, a flood would displace
/// everybody's queries alike.
pub(super) struct QueryQueue {
    free: usize,
    queued: HashMap<IpAddr, VecDeque<Datagram>>,
    /// The clients in `queued`, next one first.
    turns: VecDeque<IpAddr>,
}

impl QueryQueue {
    pub(super) fn new(capacity: usize) -> Self {
        Self { free: capacity, queued: HashMap::new(), turns: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Queues a query, or drops it if its client has too many.
    pub(super) fn push(&mut self, client: SocketAddr, bytes: &[u8]) {
        let held = self.queued.get(&client.ip()).map_or(0, VecDeque::len);
        if held >= self.free {
            return;
        }
        if held == 0 {
            self.turns.push_back(client.ip());
        }
        self.free -= 1;
        self.queued.entry(client.ip()).or_default().push_back(Datagram { client, bytes: bytes.to_vec() });
    }

    pub(super) fn pop(&mut self) -> Option<Datagram> {
        let client = self.turns.pop_front()?;
        let queue = self.queued.get_mut(&client)?;
        let datagram = queue.pop_front()?;
        if queue.is_empty() {
            self.queued.remove(&client);
        } else {
            self.turns.push_back(client);
        }
        self.free += 1;
        Some(datagram)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 4000).into()
    }

    #[test]
    fn dns_client_gets_half_of_the_permits_that_others_leave() {
        let limiter = ClientLimiter::new(16);
        let take_all = |host| Vec::from_iter(std::iter::from_fn(|| limiter.try_acquire(client(host).ip())));
        assert_eq!([take_all(1), take_all(2)].map(|permits| permits.len()), [8, 4]);
        assert_eq!(take_all(2).len(), 8);
    }

    #[test]
    fn dns_flood_neither_displaces_nor_delays_other_clients() {
        let mut queue = QueryQueue::new(8);
        for number in 0..100 {
            queue.push(client(1), &[number]);
        }
        queue.push(client(2), &[200]);

        let order = Vec::from_iter(std::iter::from_fn(|| queue.pop()).map(|datagram| datagram.bytes[0]));
        assert_eq!(order, [0, 200, 1, 2, 3]);
        assert_eq!((queue.free, queue.queued.len()), (8, 0));
    }
}
