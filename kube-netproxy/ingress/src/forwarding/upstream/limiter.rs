//! Limits the sockets of all connection pools together. The limit on clients does not, since each HTTP/2 stream
//! takes a socket of its own.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// An endpoint gets a permit only while it holds fewer than are free, so it gets half of what the others leave.
#[derive(Clone)]
pub(super) struct SocketLimiter(Arc<Mutex<SocketCounts>>);

struct SocketCounts {
    free: usize,
    held: HashMap<SocketAddr, usize>,
}

/// Counts one socket until it is dropped.
pub(super) struct SocketPermit {
    limiter: SocketLimiter,
    endpoint: SocketAddr,
}

impl SocketLimiter {
    pub(super) fn new(total: usize) -> Self {
        Self(Arc::new(Mutex::new(SocketCounts { free: total, held: HashMap::new() })))
    }

    pub(super) fn try_acquire(&self, endpoint: SocketAddr) -> Option<SocketPermit> {
        let mut counts = self.0.lock();
        let held = counts.held.get(&endpoint).copied().unwrap_or_default();
        if held >= counts.free {
            return None;
        }

        counts.free -= 1;
        counts.held.insert(endpoint, held + 1);
        Some(SocketPermit { limiter: self.clone(), endpoint })
    }
}

impl Drop for SocketPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.0.lock();
        counts.free += 1;
        if let Some(held @ 2..) = counts.held.remove(&self.endpoint) {
            counts.held.insert(self.endpoint, held - 1);
        }
    }
}
