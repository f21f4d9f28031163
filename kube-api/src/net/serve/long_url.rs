//! Status 414 for HTTP/2 requests whose URL is longer than the 65,534 bytes that `http::Uri` can hold.
//!
//! h2 resets such a stream with `PROTOCOL_ERROR` before any service sees it, which Go's client takes for a reason to try again, for a
//! minute and without a word. A limit of 64 KiB on all headers would avoid that, but lock out users with many impersonated groups. So
//! frames are followed here, and that reset of a request with a large head becomes a response.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a client sends before its first frame, and the head of every frame, in bytes.
const PREFACE: usize = 24;
const HEAD: usize = 9;
const CONTINUATION: u8 = 9;
/// A `RST_STREAM` frame before its stream's ID, and `PROTOCOL_ERROR` after it.
const RESET: [u8; 5] = [0, 0, 4, 3, 0];
const PROTOCOL_ERROR: [u8; 4] = [0, 0, 0, 1];
/// How many streams with large heads are remembered.
const MAX_LARGE: usize = 16;

type StreamId = [u8; 4];

/// A place in a sequence of frames.
#[derive(Default)]
struct Position {
    head: Vec<u8>,
    /// What is left of the current frame's payload.
    payload: usize,
}

impl Position {
    /// Passes over bytes, and names the type and stream of each frame that begins.
    fn advance(&mut self, mut bytes: &[u8], mut found: impl FnMut(u8, StreamId)) {
        while !bytes.is_empty() {
            let (taken, rest) = bytes.split_at(self.wanted().min(bytes.len()));
            match self.payload {
                0 => self.head.extend(taken),
                _ => self.payload -= taken.len(),
            }
            if let [high, middle, low, kind, _, a, b, c, d] = self.head[..] {
                self.payload = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
                self.head.clear();
                found(kind, [a, b, c, d]);
            }
            bytes = rest;
        }
    }

    /// The bytes up to the end of the current head or payload.
    fn wanted(&self) -> usize {
        if self.payload == 0 { HEAD - self.head.len() } else { self.payload }
    }
}

/// A connection; one that does not speak HTTP/2 is passed through.
pub(super) struct LongUrls<S> {
    stream: S,
    is_http2: bool,
    read: Position,
    written: Position,
    /// Unanswered streams whose head did not fit into one frame.
    large: VecDeque<StreamId>,
    /// What is left to write of a response.
    pending: Vec<u8>,
}

impl<S: AsyncWrite + Unpin> LongUrls<S> {
    pub(super) fn new(stream: S, protocol: Option<&[u8]>) -> Self {
        let (read, written) = (Position { payload: PREFACE, ..Position::default() }, Position::default());
        let is_http2 = protocol == Some(b"h2");
        Self { stream, is_http2, read, written, large: VecDeque::new(), pending: Vec::new() }
    }

    fn poll_pending(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.pending.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.pending))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => drop(self.pending.drain(..length)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// The large stream that the next frame resets, if it does.
    fn reset(&self, next: &[u8]) -> Option<StreamId> {
        let (id, cause) = next.strip_prefix(&RESET)?.split_first_chunk()?;
        let is_next = self.written.payload == 0 && self.written.head.is_empty();
        (is_next && cause.starts_with(&PROTOCOL_ERROR) && self.large.contains(id)).then_some(*id)
    }

    fn wrote(&mut self, slices: &[IoSlice<'_>], mut length: usize) {
        for slice in slices {
            let taken = length.min(slice.len());
            self.written.advance(&slice[..taken], |_, id| self.large.retain(|large| *large != id));
            length -= taken;
        }
    }
}

/// `HEADERS` that end the stream, with a literal `:status` that leaves HPACK's table alone, and a reset without an error.
fn response(id: StreamId) -> Vec<u8> {
    [&[0, 0, 5, 1, 5][..], &id, b"\x08\x03414", &RESET, &id, &[0; 4]].concat()
}

impl<S: AsyncRead + Unpin> AsyncRead for LongUrls<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (Self { stream, is_http2, read, large, .. }, before) = (self.get_mut(), buf.filled().len());
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        if *is_http2 {
            read.advance(&buf.filled()[before..], |kind, id| {
                if kind == CONTINUATION && large.front() != Some(&id) {
                    large.push_front(id);
                    large.truncate(MAX_LARGE);
                }
            });
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LongUrls<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_pending(cx))?;
        let next = slices.iter().find(|slice| !slice.is_empty()).map_or(&[][..], |slice| slice);
        let length = if let Some(id) = this.reset(next) {
            this.pending = response(id);
            HEAD + PROTOCOL_ERROR.len()
        } else if this.large.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, slices))?
        } else {
            // Piece by piece, so that the reset will be at the start of a write.
            ready!(Pin::new(&mut this.stream).poll_write(cx, &next[..this.written.wanted().min(next.len())]))?
        };
        if this.is_http2 {
            this.wrote(slices, length);
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pending(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pending(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
