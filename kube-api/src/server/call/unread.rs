//! Drains unread request bodies. On HTTP/1.1 an unread body blocks the next request, and hyper silently
//! closes the connection unless the whole body has already arrived.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;

use super::RequestBody;

/// The limits on draining a body to keep the connection alive: bytes (the same as Go's) and time.
const MAX_DRAIN_BYTES: usize = 256 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Receives the unread remainder of a request body when the handler drops it.
pub(super) struct UnreadBody {
    rest: Arc<Mutex<Option<RequestBody>>>,
    /// Whether the client sent `Expect: 100-continue`. Reading would make it send a body that is already rejected.
    expects_continue: bool,
}

impl UnreadBody {
    /// Wraps a request body to capture its unread remainder, if the connection will be reused for later requests.
    pub(super) fn track(parts: &Parts, body: RequestBody) -> (RequestBody, Option<Self>) {
        if parts.version != Version::HTTP_11
            || body.is_end_stream()
            || parts.extensions.get::<SocketAddr>().is_none()
        {
            return (body, None);
        }

        let unread = Self { rest: Arc::default(), expects_continue: parts.headers.contains_key(EXPECT) };
        let body = DrainableRequestBody { body: Some(body), rest: Arc::clone(&unread.rest) };
        (body.boxed_unsync(), Some(unread))
    }

    /// Drains the unread remainder of the request body, or sets `Connection: close` on the response.
    pub(super) async fn drain_or_close<B>(self, response: &mut Response<B>) {
        let Some(rest) = self.rest.lock().take() else { return };

        if !self.expects_continue && rest.size_hint().lower() <= MAX_DRAIN_BYTES as u64 {
            let is_drained = tokio::time::timeout(DRAIN_TIMEOUT, drain(rest)).await.unwrap_or(false);
            if is_drained {
                return;
            }
        }

        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Discards a body. Returns whether it ended without an error and within the size limit.
async fn drain(rest: RequestBody) -> bool {
    let mut rest = Limited::new(rest, MAX_DRAIN_BYTES);
    while let Some(frame) = rest.frame().await {
        if frame.is_err() {
            return false;
        }
    }
    true
}

/// A request body that hands its remainder to an [`UnreadBody`] when it is dropped.
struct DrainableRequestBody {
    /// The inner body, or `None` after it has ended.
    body: Option<RequestBody>,
    rest: Arc<Mutex<Option<RequestBody>>>,
}

impl Body for DrainableRequestBody {
    type Data = Bytes;
    type Error = <RequestBody as Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(cx);
        if matches!(polled, Poll::Ready(None)) {
            self.body = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for DrainableRequestBody {
    fn drop(&mut self) {
        *self.rest.lock() = self.body.take().filter(|body| !body.is_end_stream());
    }
}
