//! Tracks one in-flight request on a connection, from its headers to the end of the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;

use super::BoxError;
use super::coalesce::ChunkCoalescer;
use super::limiter::ConnectionState;
use super::pacing::ResponsePacer;
use super::stall::ResponseReadProgress;

/// A guard that marks a connection as active while a request is in flight.
#[derive(Debug)]
pub(super) struct InFlightRequest {
    connection: Arc<ConnectionState>,
    is_active: bool,
    has_response: bool,
}

impl InFlightRequest {
    pub(super) fn begin(connection: &Arc<ConnectionState>) -> Self {
        connection.request_started();
        Self { connection: Arc::clone(connection), is_active: true, has_response: false }
    }

    /// Wraps the response body, which takes over tracking the request.
    pub(super) fn track_body(
        mut self,
        body: UnsyncBoxBody<Bytes, BoxError>,
        pacer: ResponsePacer,
    ) -> ActivityTrackingBody {
        self.has_response = true;
        self.connection.response_started();
        let is_finite = body.size_hint().upper().is_some();
        let progress = if is_finite { ResponseReadProgress::current() } else { None };

        // The timer that detects a client that has stopped reading starts here, so that it also covers a
        // single-chunk response.
        if let Some(progress) = &progress {
            progress.record_chunk();
        }
        ActivityTrackingBody {
            progress,
            is_finite,
            body,
            coalescer: ChunkCoalescer::new(),
            pacer,
            request: self,
        }
    }

    fn set_active(&mut self, is_active: bool) {
        if self.is_active == is_active {
            return;
        }

        self.is_active = is_active;
        if is_active {
            self.connection.request_started();
        } else {
            self.connection.request_finished();
        }
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.set_active(false);
        if !self.has_response {
            self.connection.request_cancelled();
        }
    }
}

/// A response body that tracks connection activity. A finite body counts as idle between yielding a chunk and
/// being polled again, so a client that stops reading times out like an idle one. An unbounded body (a watch,
/// a log) may stay unread indefinitely.
#[derive(Debug)]
pub(super) struct ActivityTrackingBody {
    body: UnsyncBoxBody<Bytes, BoxError>,
    coalescer: ChunkCoalescer<BoxError>,
    pacer: ResponsePacer,
    request: InFlightRequest,
    is_finite: bool,
    progress: Option<Arc<ResponseReadProgress>>,
}

impl Body for ActivityTrackingBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if !this.is_finite {
            return this.coalescer.poll(&mut this.body, cx);
        }
        this.request.set_active(true);
        ready!(this.pacer.poll_ready(cx));
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            this.pacer.record_sent(frame.data_ref().map_or(0, Bytes::len));
        }
        if polled.is_ready() {
            this.request.set_active(false);
            if let Some(progress) = &this.progress {
                progress.record_chunk();
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.coalescer.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
