//! Paces large responses, so that many concurrent lists do not delay small requests.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio_util::task::AbortOnDropHandle;

use crate::net::turnstile::Turnstile;

/// The number of bytes that a response may send per turn. A smaller response never waits.
const BYTES_PER_TURN: usize = 256 * 1024;

/// Makes one response take turns with the server's other large responses.
#[derive(Debug)]
pub(super) struct ResponsePacer {
    turnstile: Arc<Turnstile>,
    sent_in_turn: usize,
    next_turn: Option<AbortOnDropHandle<()>>,
}

impl ResponsePacer {
    pub(super) fn new(turnstile: Arc<Turnstile>) -> Self {
        Self { turnstile, sent_in_turn: 0, next_turn: None }
    }

    pub(super) fn record_sent(&mut self, bytes: usize) {
        self.sent_in_turn += bytes;
    }

    /// Is ready when the response may send its next chunk.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.sent_in_turn >= BYTES_PER_TURN {
            // The wait has a task of its own, because a body is not polled while its client does not read.
            let turn = self.next_turn.get_or_insert_with(|| self.turnstile.spawn_pass());
            // The task fails only if the runtime shuts down.
            let _ = ready!(Pin::new(turn).poll(cx));
            self.sent_in_turn = 0;
            self.next_turn = None;
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_response_waits_for_turn_but_not_for_stalled_client() {
        let turnstile = Arc::new(Turnstile::new(1));
        let [mut stalled, mut reading] = [(); 2].map(|()| ResponsePacer::new(Arc::clone(&turnstile)));
        for pacer in [&mut stalled, &mut reading] {
            pacer.record_sent(BYTES_PER_TURN - 1);
            assert!(pacer.poll_ready(&mut Context::from_waker(Waker::noop())).is_ready());
            pacer.record_sent(1);
            assert!(pacer.poll_ready(&mut Context::from_waker(Waker::noop())).is_pending());
        }
        tokio::time::timeout(Duration::from_secs(1), poll_fn(|cx| reading.poll_ready(cx))).await.unwrap();
    }
}
