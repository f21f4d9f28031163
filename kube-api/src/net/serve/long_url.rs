//! Status 414 for HTTP/2 requests whose URL is longer than the 65,534 bytes that `http::Uri` can hold.
//!
//! The h2 crate resets such a stream with `PROTOCOL_ERROR` before any service sees it, which makes Go's
//! client retry silently for a minute. A 64 KiB limit on all headers would avoid that, but would lock out
//! users with many impersonated groups. This module therefore tracks frames, and replaces the reset of a
//! request with large headers by a 414 response.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frame_cursor::{CONTINUATION, FRAME_HEADER_LEN, FrameHeader, Http2FrameCursor, StreamId};

/// The bytes of a `RST_STREAM` frame before the stream ID, and the `PROTOCOL_ERROR` code that follows the ID.
const RST_STREAM_PREFIX: [u8; 5] = [0, 0, 4, 3, 0];
const PROTOCOL_ERROR: [u8; 4] = [0, 0, 0, 1];
/// The maximum number of tracked streams with large headers.
const MAX_TRACKED_STREAMS: usize = 16;

/// A stream wrapper that turns HTTP/2 resets for overlong URLs into 414 responses. Other protocols pass
/// through unchanged.
pub(super) struct UriTooLongResponder<S> {
    stream: S,
    is_http2: bool,
    read: Http2FrameCursor,
    written: Http2FrameCursor,
    /// The unanswered streams whose headers needed a `CONTINUATION` frame.
    large: VecDeque<StreamId>,
    /// The unwritten bytes of an injected response.
    pending: Vec<u8>,
}

impl<S: AsyncWrite + Unpin> UriTooLongResponder<S> {
    pub(super) fn new(stream: S, protocol: Option<&[u8]>) -> Self {
        let read = Http2FrameCursor::before_preface();
        let written = Http2FrameCursor::default();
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

    /// Returns the stream ID if the next frame resets a tracked stream with `PROTOCOL_ERROR`.
    fn reset_stream_id(&self, next: &[u8]) -> Option<StreamId> {
        let (id, cause) = next.strip_prefix(&RST_STREAM_PREFIX)?.split_first_chunk()?;
        // Within a frame, these bytes are payload that only looks like a reset.
        if !self.written.is_between_frames() {
            return None;
        }
        if cause.starts_with(&PROTOCOL_ERROR) && self.large.contains(id) { Some(*id) } else { None }
    }

    fn record_written(&mut self, slices: &[IoSlice<'_>], mut length: usize) {
        for slice in slices {
            let taken = length.min(slice.len());
            self.written.advance(&slice[..taken], |frame| self.large.retain(|large| *large != frame.stream));
            length -= taken;
        }
    }
}

/// Encodes a 414 response: a `HEADERS` frame that ends the stream, with a literal `:status` that leaves the
/// HPACK table unchanged, then a `RST_STREAM` with `NO_ERROR`.
fn uri_too_long_frames(id: StreamId) -> Vec<u8> {
    /// The length (5), the type (`HEADERS`) and the flags (`END_STREAM` and `END_HEADERS`).
    const HEADERS_PREFIX: [u8; 5] = [0, 0, 5, 1, 5];
    /// Name 8 of HPACK's static table, and a value of three bytes.
    const STATUS_414: &[u8] = b"\x08\x03414";
    const NO_ERROR: [u8; 4] = [0; 4];

    [&HEADERS_PREFIX[..], &id, STATUS_414, &RST_STREAM_PREFIX, &id, &NO_ERROR].concat()
}

impl<S: AsyncRead + Unpin> AsyncRead for UriTooLongResponder<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, is_http2, read, large, .. } = self.get_mut();
        let before = buf.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        if *is_http2 {
            read.advance(&buf.filled()[before..], |FrameHeader { kind, stream: id, .. }| {
                if kind == CONTINUATION && large.front() != Some(&id) {
                    large.push_front(id);
                    large.truncate(MAX_TRACKED_STREAMS);
                }
            });
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for UriTooLongResponder<S> {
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
        let length = if let Some(id) = this.reset_stream_id(next) {
            // The reset is reported as written, and the response goes out in its place.
            this.pending = uri_too_long_frames(id);
            FRAME_HEADER_LEN + PROTOCOL_ERROR.len()
        } else if this.large.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, slices))?
        } else {
            // Write one frame header or payload at a time, so that a reset always starts a write.
            let piece = &next[..this.written.remaining().min(next.len())];
            ready!(Pin::new(&mut this.stream).poll_write(cx, piece))?
        };
        if this.is_http2 {
            this.record_written(slices, length);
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
