//! HTTP response bodies.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http_body::{Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// Bodies of at least this many bytes are decoded off the async worker threads.
pub const LARGE_BODY_BYTES: usize = 128 * 1024;
/// Larger chunks are split into frames of this size, so that a client that stops reading is noticed.
const MAX_FRAME_BYTES: usize = 256 * 1024;
/// Up to this many bytes of a response body of unknown size are generated up front, so that a short body gets
/// a `Content-Length`.
const PREFETCH_BYTES: usize = 128 * 1024;

type BodyChunkStream = Pin<Box<dyn Stream<Item = Bytes> + Send>>;
/// Lazily generated, non-empty chunks of a body.
pub type BodyChunkIter = Box<dyn Iterator<Item = Bytes> + Send>;

/// An HTTP response body: buffered chunks, chunks that are generated lazily as the client reads, or an
/// unbounded stream.
pub struct Body {
    inner: BodySource,
    /// Keeps the request counted as in flight until its response has been read.
    permit: Option<OwnedSemaphorePermit>,
    /// Guards that are dropped when the response is complete, such as the audit event and the request's API
    /// Priority and Fairness seats.
    guards: Vec<Box<dyn Send + Sync>>,
    /// An observer that counts the chunks that are sent.
    observer: Option<Box<dyn BodyObserver>>,
}

/// Observes the chunks of a response body, for metrics.
pub trait BodyObserver: Send + Sync {
    /// Called for each chunk that is sent. In a watch, each chunk is one event.
    fn on_chunk(&self, size: usize);
}

enum BodySource {
    Buffered(VecDeque<Bytes>),
    /// Lazily generated chunks, with the number of remaining bytes if known.
    Lazy(BodyChunkIter, Option<u64>),
    Stream(BodyChunkStream),
}

impl From<BodySource> for Body {
    fn from(inner: BodySource) -> Self {
        Self { inner, permit: None, guards: Vec::new(), observer: None }
    }
}

impl Body {
    /// Creates an empty body.
    pub fn empty() -> Self {
        BodySource::Buffered(VecDeque::new()).into()
    }

    /// Creates a body from a sequence of buffered chunks.
    pub fn chunks(chunks: impl IntoIterator<Item = Bytes>) -> Self {
        BodySource::Buffered(chunks.into_iter().filter(|c| !c.is_empty()).collect()).into()
    }

    /// Creates a body whose chunks are generated as the client reads, so that a stalled client holds only the
    /// next chunk. `size` is the total length, if known.
    pub fn lazy(mut pieces: impl Iterator<Item = Bytes> + Send + 'static, size: Option<u64>) -> Self {
        if size.is_some() {
            return BodySource::Lazy(Box::new(pieces), size).into();
        }
        let mut first = VecDeque::new();
        let mut length = 0;
        while length < PREFETCH_BYTES {
            let Some(piece) = pieces.next() else { return BodySource::Buffered(first).into() };
            length += piece.len();
            first.push_back(piece);
        }
        BodySource::Lazy(Box::new(first.into_iter().chain(pieces)), None).into()
    }

    /// Creates a body that forwards a stream until it ends.
    pub fn stream(stream: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        BodySource::Stream(Box::pin(stream)).into()
    }

    /// Holds a permit until the body has been read or dropped.
    #[doc(hidden)]
    pub fn with_permit(self, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { permit, ..self }
    }

    /// Holds a guard until the body has been read or dropped.
    pub fn with_guard(mut self, guard: Option<impl Send + Sync + 'static>) -> Self {
        if let Some(guard) = guard {
            self.guards.push(Box::new(guard));
        }
        self
    }

    /// Reports each sent chunk to an observer, until the body has been read or dropped.
    #[doc(hidden)]
    pub fn with_observer(self, observer: impl BodyObserver + 'static) -> Self {
        Self { observer: Some(Box::new(observer)), ..self }
    }

    /// Ends a streaming body when `stop` is cancelled. Other bodies are returned unchanged.
    pub fn until_cancelled(self, stop: CancellationToken) -> Self {
        let inner = match self.inner {
            BodySource::Stream(stream) => {
                BodySource::Stream(Box::pin(stream.take_until(stop.cancelled_owned())))
            }
            other => other,
        };
        Self { inner, ..self }
    }

    /// Returns the body unconsumed, together with its full contents if it is finite and at most `limit` bytes long.
    #[doc(hidden)]
    pub fn peek(self, limit: usize) -> (Self, Option<Bytes>) {
        let (inner, whole) = match self.inner {
            BodySource::Buffered(chunks) => {
                let length: usize = chunks.iter().map(Bytes::len).sum();
                let whole = if length <= limit { Some(concat_chunks(&chunks)) } else { None };
                (BodySource::Buffered(chunks), whole)
            }
            BodySource::Lazy(mut pieces, remaining) => {
                let mut first = VecDeque::new();
                let mut length = 0;
                while length <= limit
                    && let Some(piece) = pieces.next()
                {
                    length += piece.len();
                    first.push_back(piece);
                }
                let whole = if length <= limit { Some(concat_chunks(&first)) } else { None };

                // The client has yet to receive the chunks that were generated here.
                (BodySource::Lazy(Box::new(first.into_iter().chain(pieces)), remaining), whole)
            }
            stream @ BodySource::Stream(_) => (stream, None),
        };
        (Self { inner, ..self }, whole)
    }

    /// Transforms the contents, and keeps the permit, the guards and the observer.
    #[doc(hidden)]
    pub fn map_contents(self, transform: impl FnOnce(Self) -> Self) -> Self {
        let inner = transform(Self::from(self.inner)).inner;
        Self { inner, ..self }
    }

    /// Converts the body into an iterator over its chunks, or returns it as the error if it is a stream.
    #[doc(hidden)]
    pub fn into_chunks(self) -> Result<BodyChunkIter, Self> {
        match self.inner {
            BodySource::Buffered(chunks) => Ok(Box::new(chunks.into_iter())),
            BodySource::Lazy(pieces, _) => Ok(pieces),
            BodySource::Stream(_) => Err(self),
        }
    }
}

/// Concatenates the chunks, without copying if there is only one.
fn concat_chunks(chunks: &VecDeque<Bytes>) -> Bytes {
    match chunks.len() {
        0 | 1 => chunks.front().cloned().unwrap_or_default(),
        _ => chunks.iter().map(Bytes::as_ref).collect::<Vec<_>>().concat().into(),
    }
}

impl<T: Into<Bytes>> From<T> for Body {
    fn from(bytes: T) -> Self {
        Self::chunks([bytes.into()])
    }
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.inner {
            BodySource::Buffered(_) => "known",
            BodySource::Lazy(..) => "made",
            BodySource::Stream(_) => "stream",
        };
        f.debug_tuple("Body").field(&kind).finish()
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let piece = match &mut self.inner {
            BodySource::Buffered(chunks) => match chunks.front_mut() {
                Some(chunk) if chunk.len() > MAX_FRAME_BYTES => Some(chunk.split_to(MAX_FRAME_BYTES)),
                _ => chunks.pop_front(),
            },
            BodySource::Lazy(pieces, remaining) => {
                let piece = pieces.next();
                if let (Some(piece), Some(remaining)) = (&piece, remaining) {
                    *remaining = remaining.saturating_sub(piece.len() as u64);
                }
                piece
            }
            BodySource::Stream(stream) => std::task::ready!(stream.as_mut().poll_next(cx)),
        };

        let Some(piece) = piece else {
            // The request is complete, however long the caller keeps the body.
            self.observer = None;
            self.permit = None;
            self.guards.clear();
            return Poll::Ready(None);
        };

        if let Some(observer) = &self.observer {
            observer.on_chunk(piece.len());
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            BodySource::Buffered(chunks) => chunks.is_empty(),
            BodySource::Lazy(_, remaining) => *remaining == Some(0),
            BodySource::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            BodySource::Buffered(chunks) => SizeHint::with_exact(chunks.iter().map(|c| c.len() as u64).sum()),
            BodySource::Lazy(_, Some(remaining)) => SizeHint::with_exact(*remaining),
            // An upper bound in the size hint marks the body as finite, unlike a stream.
            BodySource::Lazy(_, None) => {
                let mut hint = SizeHint::new();
                hint.set_upper(u64::MAX);
                hint
            }
            BodySource::Stream(_) => SizeHint::default(),
        }
    }
}
