//! Round-robin endpoint selection, with session affinity.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Backend, Frontend};

/// Maximum number of session affinity entries per frontend.
const MAX_AFFINITY_ENTRIES: usize = 16 * 1024;

/// The load-balancing state of one frontend.
#[derive(Debug)]
pub(super) struct RoundRobinBalancer {
    frontend: Arc<Frontend>,
    next: usize,
    clients: HashMap<IpAddr, Affinity>,
}

/// The endpoint that a client with session affinity returns to.
#[derive(Debug)]
struct Affinity {
    backend: Backend,
    last_used: Instant,
}

/// An attempt to find an endpoint for one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    /// The previous endpoint has failed, so a client with session affinity moves to the next one.
    Retry,
}

impl RoundRobinBalancer {
    pub(super) fn new(frontend: Arc<Frontend>) -> Self {
        Self { frontend, next: 0, clients: HashMap::new() }
    }

    /// Replaces the frontend, and returns whether it has changed.
    pub(super) fn update(&mut self, frontend: Arc<Frontend>) -> bool {
        std::mem::replace(&mut self.frontend, frontend) != self.frontend
    }

    /// Whether `backend` is still an endpoint of the frontend.
    pub(super) fn has_backend(&self, backend: &Backend) -> bool {
        self.frontend.target.backends().binary_search(backend).is_ok()
    }

    /// Returns the number of endpoints.
    pub(super) fn len(&self) -> usize {
        self.frontend.target.backends().len()
    }

    /// Picks the endpoint for a new connection.
    pub(super) fn pick(&mut self, client: IpAddr, now: Instant, attempt: Attempt) -> Option<Backend> {
        let Some(seconds) = self.frontend.affinity else {
            return self.next();
        };
        let affinity_timeout = Duration::from_secs(seconds.into());
        let backend = match self.clients.get(&client) {
            Some(known)
                if attempt == Attempt::First
                    && now.duration_since(known.last_used) < affinity_timeout
                    && self.has_backend(&known.backend) =>
            {
                known.backend
            }
            _ => self.next()?,
        };

        // Expired entries are removed only when their room is needed. A client that finds none gets no affinity.
        if self.clients.len() >= MAX_AFFINITY_ENTRIES && !self.clients.contains_key(&client) {
            self.clients.retain(|_, known| now.duration_since(known.last_used) < affinity_timeout);
        }
        if self.clients.len() < MAX_AFFINITY_ENTRIES || self.clients.contains_key(&client) {
            self.clients.insert(client, Affinity { backend, last_used: now });
        }
        Some(backend)
    }

    fn next(&mut self) -> Option<Backend> {
        let backends = self.frontend.target.backends();
        let index = self.next.checked_rem(backends.len())?;
        self.next = index + 1;
        backends.get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FrontendAction, Masquerade};

    fn frontend(hosts: &[u8], affinity: Option<u32>) -> Arc<Frontend> {
        let backends = hosts.iter().map(|host| backend(*host)).collect();
        let service = "default/web:".into();
        let masquerade = Masquerade::Outside;
        Arc::new(Frontend {
            service,
            target: FrontendAction::Balance(backends),
            local: None,
            affinity,
            masquerade,
        })
    }

    fn backend(host: u8) -> Backend {
        Backend { address: IpAddr::from([10, 0, 0, host]), port: 80 }
    }

    #[tokio::test(start_paused = true)]
    async fn balancer_picks_endpoints_round_robin() {
        let mut balancer = RoundRobinBalancer::new(frontend(&[1, 2, 3], None));
        let client = IpAddr::from([1, 1, 1, 1]);
        let mut picked: Vec<_> =
            (0..6).map_while(|_| balancer.pick(client, Instant::now(), Attempt::First)).collect();
        picked.sort();
        assert_eq!(picked, [1, 1, 2, 2, 3, 3].map(backend));
        balancer.update(frontend(&[], None));
        assert_eq!(balancer.pick(client, Instant::now(), Attempt::First), None);
    }

    #[tokio::test(start_paused = true)]
    async fn session_affinity_ends_on_timeout_or_endpoint_removal() {
        let mut balancer = RoundRobinBalancer::new(frontend(&[1, 2], Some(10)));
        let client = IpAddr::from([1, 1, 1, 1]);
        let pick = |balancer: &mut RoundRobinBalancer, attempt| {
            balancer.pick(client, Instant::now(), attempt).unwrap()
        };
        let first = pick(&mut balancer, Attempt::First);
        for _ in 0..5 {
            tokio::time::advance(Duration::from_secs(9)).await;
            assert_eq!(pick(&mut balancer, Attempt::First), first, "every connection renews it");
        }
        tokio::time::advance(Duration::from_secs(10)).await;
        let second = pick(&mut balancer, Attempt::First);
        assert_ne!(second, first, "time is over and it is the other's turn");
        assert_eq!(pick(&mut balancer, Attempt::Retry), first, "a dead endpoint is left");
        balancer.update(frontend(&[3], Some(10)));
        assert_eq!(pick(&mut balancer, Attempt::First), backend(3));
    }
}
