//! Limits the sockets of all connection pools together. The limit on clients does not, since each HTTP/2 stream
//! takes a socket of its own.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::forwarding::connection_limiter::BufferSize;

/// A namespace may hold this many times as many permits as are free, so it gets three quarters of what the others
/// leave. With a half, one of its endpoints could lock out the rest of it.
const NAMESPACE_FACTOR: usize = 3;

/// An endpoint gets a permit only while it holds fewer than are free, so it gets half of what the others leave.
#[derive(Clone)]
pub(super) struct SocketLimiter(Arc<Mutex<SocketCounts>>);

struct SocketCounts {
    total: usize,
    free: usize,
    endpoints: HashMap<SocketAddr, usize>,
    namespaces: HashMap<Arc<str>, usize>,
}

/// Counts one socket until it is dropped.
pub(crate) struct SocketPermit {
    limiter: SocketLimiter,
    namespace: Arc<str>,
    endpoint: Option<SocketAddr>,
    pub(super) buffers: BufferSize,
}

impl SocketLimiter {
    pub(super) fn new(total: usize) -> Self {
        let counts =
            SocketCounts { total, free: total, endpoints: HashMap::new(), namespaces: HashMap::new() };
        Self(Arc::new(Mutex::new(counts)))
    }

    /// `endpoint` is `None` for a request that has none yet.
    pub(super) fn try_acquire(
        &self,
        namespace: &Arc<str>,
        endpoint: Option<SocketAddr>,
    ) -> Option<SocketPermit> {
        let mut counts = self.0.lock();
        let of_endpoint =
            endpoint.and_then(|endpoint| counts.endpoints.get(&endpoint).copied()).unwrap_or_default();
        let of_namespace = counts.namespaces.get(namespace).copied().unwrap_or_default();

        // Both shares are relative to the free permits, so both are exhausted when there are none.
        let endpoint_is_full = of_endpoint >= counts.free;
        let namespace_is_full = of_namespace / NAMESPACE_FACTOR >= counts.free;
        if endpoint_is_full || namespace_is_full {
            return None;
        }

        let buffers = BufferSize::for_load(counts.total - counts.free, counts.total);
        counts.free -= 1;
        counts.namespaces.insert(namespace.clone(), of_namespace + 1);
        if let Some(endpoint) = endpoint {
            counts.endpoints.insert(endpoint, of_endpoint + 1);
        }
        Some(SocketPermit { limiter: self.clone(), namespace: namespace.clone(), endpoint, buffers })
    }
}

impl Drop for SocketPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.0.lock();
        counts.free += 1;
        decrement(&mut counts.namespaces, &self.namespace);
        if let Some(endpoint) = &self.endpoint {
            decrement(&mut counts.endpoints, endpoint);
        }
    }
}

/// Decrements the count of `key`, and removes its entry when that reaches zero.
fn decrement<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    if let Some((key, held @ 2..)) = counts.remove_entry(key) {
        counts.insert(key, held - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_with_many_endpoints_leaves_a_quarter_of_the_sockets() {
        let limiter = SocketLimiter::new(256);
        let take_all = |namespace: &str| {
            let endpoints = (0..1000).map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
            Vec::from_iter(
                endpoints.filter_map(|endpoint| limiter.try_acquire(&namespace.into(), Some(endpoint))),
            )
        };

        let held = [take_all("a"), take_all("b")];
        assert!(limiter.try_acquire(&"a".into(), None).is_none());
        assert_eq!(held.iter().flatten().filter(|permit| permit.buffers == BufferSize::Large).count(), 9);
        assert_eq!(held.map(|permits| permits.len()), [192, 48]);
        assert!(limiter.0.lock().namespaces.is_empty());
    }
}
