//! Limits the speed of a response: `limit-rate` and `limit-rate-after`.

use std::num::NonZeroU64;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};

/// Data is sent in pieces, so that a large frame is not a burst followed by a long silence.
const PIECES_PER_SECOND: u64 = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) struct BandwidthLimit {
    pub(crate) bytes_per_second: NonZeroU64,
    /// The number of bytes at the start of a response that are not limited.
    pub(crate) initial_bytes: u64,
}

/// Paces the frames of one body.
pub(super) struct Throttle {
    /// Its `initial_bytes` count down.
    limit: BandwidthLimit,
    /// Data that has been read from the body, and not yet passed on.
    pending: Bytes,
    next_piece: Pin<Box<Sleep>>,
}

impl Throttle {
    pub(super) fn new(limit: BandwidthLimit) -> Self {
        Self { limit, pending: Bytes::new(), next_piece: Box::pin(sleep_until(Instant::now())) }
    }

    pub(super) fn poll_frame<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        body: &mut B,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.pending.is_empty() {
            match ready!(Pin::new(body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.pending = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }

        if self.limit.initial_bytes == 0 {
            ready!(self.next_piece.as_mut().poll(context));
        }
        Poll::Ready(Some(Ok(Frame::data(self.take_piece()))))
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Adds the pending data to the size of the body's rest.
    pub(super) fn size_hint(&self, rest: &SizeHint) -> SizeHint {
        let total = rest.exact().map(|rest| rest.saturating_add(self.pending.len() as u64));
        total.map(SizeHint::with_exact).unwrap_or_default()
    }

    fn take_piece(&mut self) -> Bytes {
        let rate = self.limit.bytes_per_second.get();
        let pending = self.pending.len() as u64;
        if self.limit.initial_bytes > 0 {
            let length = pending.min(self.limit.initial_bytes);
            self.limit.initial_bytes -= length;
            return self.pending.split_to(length as usize);
        }

        let length = pending.min(rate.div_ceil(PIECES_PER_SECOND));
        let duration = Duration::from_secs_f64(length as f64 / rate as f64);
        // Catching up by one piece makes up for the timer's resolution, but lets no stalled client save a burst.
        let slack = Duration::from_millis(1000 / PIECES_PER_SECOND);
        let deadline = self.next_piece.deadline();
        let start = if deadline.elapsed() > slack { Instant::now() } else { deadline };
        self.next_piece.as_mut().reset(start + duration);
        self.pending.split_to(length as usize)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn limit_rate_paces_the_bytes_after_the_initial_ones() {
        let bytes_per_second = NonZeroU64::new(800).unwrap();
        let mut throttle = Throttle::new(BandwidthLimit { bytes_per_second, initial_bytes: 1000 });
        let mut body = Full::from(vec![0; 1250]);
        let start = Instant::now();

        let mut pieces = Vec::new();
        while let Some(frame) = std::future::poll_fn(|context| throttle.poll_frame(&mut body, context)).await
        {
            let length = frame.unwrap().into_data().unwrap().len();
            let rest = throttle.size_hint(&body.size_hint()).exact().unwrap();
            pieces.push((start.elapsed().as_millis(), length, rest));
        }
        assert_eq!(pieces, [(0, 1000, 250), (0, 100, 150), (125, 100, 50), (250, 50, 0)]);
    }
}
