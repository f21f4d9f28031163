//! One request in flight on a connection, from its head to the end of the answer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;

use super::Failure;
use super::gather::Gather;
use super::pace::Pace;
use super::seats::Seat;

/// Keeps the connection from being idle.
#[derive(Debug)]
pub(super) struct Flight {
    seat: Arc<Seat>,
    counts: bool,
    is_answered: bool,
}

impl Flight {
    pub(super) fn begin(seat: &Arc<Seat>) -> Self {
        seat.begin();
        Self { seat: Arc::clone(seat), counts: true, is_answered: false }
    }

    /// The answer's body.
    pub(super) fn carry(mut self, body: UnsyncBoxBody<Bytes, Failure>) -> Answer {
        self.is_answered = true;
        self.seat.answered();
        let ends = body.size_hint().upper().is_some();
        let pace = Pace::current().filter(|_| ends);
        // From here on it is the client's turn, also with an answer of one piece.
        if let Some(pace) = &pace {
            pace.step();
        }
        Answer { pace, ends, body, gather: Gather::new(), flight: self }
    }

    fn count(&mut self, counts: bool) {
        match (std::mem::replace(&mut self.counts, counts), counts) {
            (false, true) => self.seat.begin(),
            (true, false) => self.seat.end(),
            _ => {}
        }
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.count(false);
        if !self.is_answered {
            self.seat.given_up();
        }
    }
}

/// The body of an answer. One that has an end does not count between a piece that it gave and the question for the next: a client that
/// does not read it is as idle as one that asks nothing. What has no end (a watch, a log) may be left unread for as long as the client likes.
#[derive(Debug)]
pub(super) struct Answer {
    body: UnsyncBoxBody<Bytes, Failure>,
    gather: Gather<Failure>,
    flight: Flight,
    ends: bool,
    pace: Option<Arc<Pace>>,
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        let this = self.get_mut();
        if !this.ends {
            return this.gather.poll(&mut this.body, cx);
        }
        this.flight.count(true);
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        if polled.is_ready() {
            this.flight.count(false);
            if let Some(pace) = &this.pace {
                pace.step();
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.gather.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
