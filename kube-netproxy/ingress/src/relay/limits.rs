//! Limits relayed connections and UDP flows.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit for all sockets together, of which one socket may take half.
#[derive(Debug, Clone)]
pub(crate) struct RelayLimits {
    total: Arc<Semaphore>,
    socket: Arc<Semaphore>,
    per_socket: usize,
}

/// A share of both limits, which is released on drop.
pub(super) type RelayPermit = [OwnedSemaphorePermit; 2];

impl RelayLimits {
    pub(crate) fn new(total: usize) -> Self {
        let total = total.clamp(1, Semaphore::MAX_PERMITS);
        let per_socket = total.div_ceil(2);
        Self {
            total: Arc::new(Semaphore::new(total)),
            socket: Arc::new(Semaphore::new(per_socket)),
            per_socket,
        }
    }

    /// Returns the limits for another socket.
    pub(crate) fn for_socket(&self) -> Self {
        Self { socket: Arc::new(Semaphore::new(self.per_socket)), ..self.clone() }
    }

    pub(super) fn try_acquire(&self) -> Option<RelayPermit> {
        Some([self.socket.clone().try_acquire_owned().ok()?, self.total.clone().try_acquire_owned().ok()?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_socket_takes_at_most_half_of_relay_limit() {
        let all = RelayLimits::new(4);
        let sockets = [all.for_socket(), all.for_socket(), all.for_socket()];
        let held =
            sockets.each_ref().map(|socket| std::iter::from_fn(|| socket.try_acquire()).collect::<Vec<_>>());
        assert_eq!(held.each_ref().map(Vec::len), [2, 2, 0]);
        drop(held);
        assert!(sockets[2].try_acquire().is_some());
    }
}
