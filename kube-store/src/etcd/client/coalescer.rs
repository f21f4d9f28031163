//! Coalesces the writes of concurrent gRPC requests.
//!
//! tokio polls a just-woken task next, so the connection's task would send each request immediately, costing
//! a system call in the client and a wake-up in etcd each time. Under load, the connection's task yields to
//! the other runnable tasks first. A lone request is never delayed.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::runtime::Handle;

/// The number of in-flight requests per worker thread at which the connection starts to yield. Below it,
/// yielding would only wake an idle thread.
const YIELD_THRESHOLD: usize = 4;

/// Counts the in-flight unary requests of one connection. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(super) struct RequestCoalescer {
    in_flight: Arc<AtomicUsize>,
}

/// Counts one request as in flight until dropped.
#[derive(Debug)]
pub(super) struct InFlightRequestGuard(RequestCoalescer);

impl RequestCoalescer {
    pub(super) fn track_request(&self) -> InFlightRequestGuard {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlightRequestGuard(self.clone())
    }

    /// Drives `connection`. Under load, it yields once after each wake-up, so that more requests can be queued.
    pub(super) async fn drive<T>(self, connection: impl Future<Output = T>) -> T {
        let threshold = YIELD_THRESHOLD * Handle::current().metrics().num_workers();
        let mut has_yielded = false;
        let mut connection = pin!(connection);

        std::future::poll_fn(|context| {
            if !has_yielded && self.in_flight.load(Ordering::Relaxed) >= threshold {
                has_yielded = true;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            has_yielded = false;
            connection.as_mut().poll(context)
        })
        .await
    }
}

impl Drop for InFlightRequestGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// Returns how many of three runnable requests are queued when the connection first runs, with `others`
    /// requests in flight.
    async fn queued_at_first_poll(coalescer: &RequestCoalescer, others: usize) -> usize {
        let _others: Vec<_> = (0..others).map(|_| coalescer.track_request()).collect();
        let (calls, queued) = mpsc::channel(3);
        let connection = tokio::spawn(coalescer.clone().drive(async move { queued.len() }));
        for calls in std::iter::repeat_n(calls, 3) {
            tokio::spawn(async move { calls.try_send(()) });
        }
        connection.await.unwrap()
    }

    #[tokio::test]
    async fn coalescer_delays_requests_for_batching_only_under_load() {
        let coalescer = RequestCoalescer::default();
        assert_eq!(queued_at_first_poll(&coalescer, YIELD_THRESHOLD).await, 3);
        assert_eq!(
            queued_at_first_poll(&coalescer, YIELD_THRESHOLD - 1).await,
            0,
            "those who have left do not count"
        );
    }
}
