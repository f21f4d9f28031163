//! Bodies of answers.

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

/// Bodies from this size on, in bytes, are decoded off the async worker threads.
#[doc(hidden)]
pub const HEAVY: usize = 128 * 1024;
/// Larger chunks are handed over in parts, so that it shows whether the client reads.
const PART: usize = 256 * 1024;
/// What is made of an answer of unknown size before it begins: a short one has a size then.
const SHORT: usize = 128 * 1024;

type Chunks = Pin<Box<dyn Stream<Item = Bytes> + Send>>;
/// Pieces that are made when they are asked for, none of them empty.
#[doc(hidden)]
pub type Pieces = Box<dyn Iterator<Item = Bytes> + Send>;

/// The body of an answer: shared chunks that are known, pieces that are made while they are read, or a stream without an end in sight.
pub struct Body {
    inner: Inner,
    /// The request counts as one in flight until its answer has been read.
    permit: Option<OwnedSemaphorePermit>,
    /// What learns by being dropped that the response is complete: the audit trail, the request's seats.
    guards: Vec<Box<dyn Send + Sync>>,
    /// Counts what is sent.
    sent: Option<Box<dyn Observer>>,
}

/// Counts the chunks of a body.
#[doc(hidden)]
pub trait Observer: Send + Sync {
    /// A chunk of this size was sent; of a watch, that is an event.
    fn piece(&self, size: usize);
}

enum Inner {
    Known(VecDeque<Bytes>),
    /// With the number of bytes that are left, if it is known.
    Made(Pieces, Option<u64>),
    Stream(Chunks),
}

impl From<Inner> for Body {
    fn from(inner: Inner) -> Self {
        Self { inner, permit: None, guards: Vec::new(), sent: None }
    }
}

impl Body {
    /// Nothing.
    pub fn empty() -> Self {
        Inner::Known(VecDeque::new()).into()
    }

    /// The chunks one after another.
    #[doc(hidden)]
    pub fn chunks(chunks: impl IntoIterator<Item = Bytes>) -> Self {
        Inner::Known(chunks.into_iter().filter(|c| !c.is_empty()).collect()).into()
    }

    /// Pieces that are made while the client reads, so that one that does not read costs nothing but the next piece; `size` is what they
    /// add up to, if it is known.
    #[doc(hidden)]
    pub fn made(mut pieces: impl Iterator<Item = Bytes> + Send + 'static, size: Option<u64>) -> Self {
        if size.is_some() {
            return Inner::Made(Box::new(pieces), size).into();
        }
        let (mut first, mut length) = (VecDeque::new(), 0);
        while length < SHORT {
            let Some(piece) = pieces.next() else { return Inner::Known(first).into() };
            length += piece.len();
            first.push_back(piece);
        }
        Inner::Made(Box::new(first.into_iter().chain(pieces)), None).into()
    }

    /// Whatever the stream gives, until it ends.
    pub fn stream(stream: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        Inner::Stream(Box::pin(stream)).into()
    }

    /// Keeps a permit until the body has been read or is dropped.
    #[doc(hidden)]
    pub fn with_permit(self, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { permit, ..self }
    }

    /// Keeps a guard until the body has been read or is dropped.
    #[doc(hidden)]
    pub fn holding(mut self, guard: Option<impl Send + Sync + 'static>) -> Self {
        self.guards.extend(guard.map(|guard| Box::new(guard) as _));
        self
    }

    /// Counts what is sent until the body has been read or is dropped.
    #[doc(hidden)]
    pub fn counted(self, sent: impl Observer + 'static) -> Self {
        Self { sent: Some(Box::new(sent)), ..self }
    }

    /// A stream that ends when this is cancelled; any other body as it is.
    #[doc(hidden)]
    pub fn until(self, stop: CancellationToken) -> Self {
        let inner = match self.inner {
            Inner::Stream(stream) => Inner::Stream(Box::pin(stream.take_until(stop.cancelled_owned()))),
            other => other,
        };
        Self { inner, ..self }
    }

    /// The body again, and all of it if it ends within so many bytes.
    #[doc(hidden)]
    pub fn seen(self, limit: usize) -> (Self, Option<Bytes>) {
        let (inner, whole) = match self.inner {
            Inner::Known(chunks) => {
                let fits = chunks.iter().map(Bytes::len).sum::<usize>() <= limit;
                let whole = fits.then(|| joined(&chunks));
                (Inner::Known(chunks), whole)
            }
            Inner::Made(mut pieces, left) => {
                let (mut first, mut length) = (VecDeque::new(), 0);
                while length <= limit
                    && let Some(piece) = pieces.next()
                {
                    length += piece.len();
                    first.push_back(piece);
                }
                let whole = (length <= limit).then(|| joined(&first));
                (Inner::Made(Box::new(first.into_iter().chain(pieces)), left), whole)
            }
            stream @ Inner::Stream(_) => (stream, None),
        };
        (Self { inner, ..self }, whole)
    }

    /// All pieces, in order; the body itself if it is a stream.
    #[doc(hidden)]
    pub fn into_pieces(self) -> Result<Pieces, Self> {
        match self.inner {
            Inner::Known(chunks) => Ok(Box::new(chunks.into_iter())),
            Inner::Made(pieces, _) => Ok(pieces),
            Inner::Stream(_) => Err(self),
        }
    }
}

/// The chunks as one, without a copy if they are.
fn joined(chunks: &VecDeque<Bytes>) -> Bytes {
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
            Inner::Known(_) => "known",
            Inner::Made(..) => "made",
            Inner::Stream(_) => "stream",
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
            Inner::Known(chunks) => match chunks.front_mut() {
                Some(chunk) if chunk.len() > PART => Some(chunk.split_to(PART)),
                _ => chunks.pop_front(),
            },
            Inner::Made(pieces, left) => {
                let piece = pieces.next();
                let length = piece.as_ref().map_or(0, |p| p.len() as u64);
                *left = left.map(|left| left.saturating_sub(length));
                piece
            }
            Inner::Stream(stream) => std::task::ready!(stream.as_mut().poll_next(cx)),
        };
        if let (Some(piece), Some(sent)) = (&piece, &self.sent) {
            sent.piece(piece.len());
        }
        if piece.is_none() {
            self.sent = None;
            self.permit = None;
            self.guards.clear();
        }
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            Inner::Known(chunks) => chunks.is_empty(),
            Inner::Made(_, left) => *left == Some(0),
            Inner::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            Inner::Known(chunks) => SizeHint::with_exact(chunks.iter().map(|c| c.len() as u64).sum()),
            Inner::Made(_, Some(left)) => SizeHint::with_exact(*left),
            // It has an end, unlike a stream.
            Inner::Made(_, None) => {
                let mut hint = SizeHint::new();
                hint.set_upper(u64::MAX);
                hint
            }
            Inner::Stream(_) => SizeHint::default(),
        }
    }
}
