//! Request bodies that nobody read to the end. Over HTTP/1.1 the next request stands behind them, and hyper closes the connection
//! without a word unless all of the body has arrived already.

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

use super::Incoming;

/// How much is read to save a connection, as in Go, and for how long.
const MAX_BYTES: usize = 256 << 10;
const PATIENCE: Duration = Duration::from_millis(500);

/// Where the rest of a body ends up when its reader drops it.
pub(super) struct Unread {
    rest: Arc<Mutex<Option<Incoming>>>,
    /// Reading would invite a client that sent `Expect: 100-continue` to send what is refused.
    is_waiting: bool,
}

impl Unread {
    /// Watches the body, if it shares a connection with later requests.
    pub(super) fn watch(parts: &Parts, body: Incoming) -> (Incoming, Option<Self>) {
        if parts.version != Version::HTTP_11
            || body.is_end_stream()
            || parts.extensions.get::<SocketAddr>().is_none()
        {
            return (body, None);
        }
        let unread = Self { rest: Arc::default(), is_waiting: parts.headers.contains_key(EXPECT) };
        (Watched { body: Some(body), rest: Arc::clone(&unread.rest) }.boxed_unsync(), Some(unread))
    }

    /// Reads the rest, or tells the client that the connection ends.
    pub(super) async fn settle<B>(self, response: &mut Response<B>) {
        let Some(rest) = self.rest.lock().take() else { return };
        let is_worth = !self.is_waiting && rest.size_hint().lower() <= MAX_BYTES as u64;
        let is_drained = is_worth && tokio::time::timeout(PATIENCE, drain(rest)).await.unwrap_or_default();
        if !is_drained && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

async fn drain(rest: Incoming) -> bool {
    let mut rest = Limited::new(rest, MAX_BYTES);
    while let Some(frame) = rest.frame().await {
        if frame.is_err() {
            return false;
        }
    }
    true
}

struct Watched {
    /// `None` after its end.
    body: Option<Incoming>,
    rest: Arc<Mutex<Option<Incoming>>>,
}

impl Body for Watched {
    type Data = Bytes;
    type Error = String;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, String>>> {
        let polled = self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(cx));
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

impl Drop for Watched {
    fn drop(&mut self) {
        *self.rest.lock() = self.body.take().filter(|body| !body.is_end_stream());
    }
}
