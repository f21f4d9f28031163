//! Limits relayed connections and UDP flows.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit for all sockets together. A socket gets a permit only while it holds fewer than are free, so one
/// alone gets half. With a fixed half each, two busy sockets would lock out the Gateways of all other namespaces.
#[derive(Debug)]
pub(crate) struct RelayLimits {
    total: Arc<Semaphore>,
    /// Each of this socket's permits has a clone.
    socket: Arc<()>,
}

/// A share of the limit, which is released on drop.
pub(super) struct RelayPermit {
    _total: OwnedSemaphorePermit,
    _socket: Arc<()>,
}

impl RelayLimits {
    pub(crate) fn new(total: usize) -> Self {
        Self {
            total: Arc::new(Semaphore::new(total.clamp(1, Semaphore::MAX_PERMITS))),
            socket: Arc::default(),
        }
    }

    /// Returns the limits for another socket.
    pub(crate) fn for_socket(&self) -> Self {
        Self { total: self.total.clone(), socket: Arc::default() }
    }

    pub(super) fn try_acquire(&self) -> Option<RelayPermit> {
        let held = Arc::strong_count(&self.socket) - 1;
        if held >= self.total.available_permits() {
            return None;
        }
        Some(RelayPermit {
            _total: self.total.clone().try_acquire_owned().ok()?,
            _socket: self.socket.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_sockets_leave_part_of_relay_limit_to_others() {
        let all = RelayLimits::new(16);
        let sockets = [all.for_socket(), all.for_socket(), all.for_socket()];
        let take_all = |socket: &RelayLimits| std::iter::from_fn(|| socket.try_acquire()).collect::<Vec<_>>();
        let held = sockets.each_ref().map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [8, 4, 2]);
        drop(held);
        assert_eq!(take_all(&sockets[2]).len(), 8);
    }
}
