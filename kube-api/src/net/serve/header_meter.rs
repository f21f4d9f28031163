//! Reserves memory for the unfinished headers that hyper buffers, which no service sees.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frame_cursor::{CONTINUATION, HEADERS, Http2FrameCursor, PREFACE, StreamId};
use super::header_memory::{HeaderReservation, SMALL_HEADER_BYTES};
use super::limiter::ConnectionState;

/// The flag of the last frame of a header block.
const END_HEADERS: u8 = 4;

/// A stream whose reads fail if there is no memory for the headers that they bring.
pub(super) struct HeaderMeter<S> {
    stream: S,
    reservation: HeaderReservation,
    protocol: Protocol,
    http1: Http1Heads,
    http2: Http2HeaderBlocks,
}

/// The protocol that the client's first bytes indicate. hyper decides by those too, whatever ALPN has chosen.
#[derive(Clone, Copy)]
enum Protocol {
    /// The bytes so far match the HTTP/2 preface, of which this part is still to come.
    Http2 { preface_left: &'static [u8] },
    /// The bytes have departed from the preface.
    Http1,
}

/// Estimates the size of HTTP/1 request heads without parsing them: whatever arrives while no request is in flight
/// belongs to the next one.
#[derive(Default)]
struct Http1Heads {
    /// The connection's state, which is dropped after an upgrade.
    connection: Weak<ConnectionState>,
    /// The number of the request whose head is being read.
    request: usize,
    /// The bytes read so far for that request.
    bytes: usize,
    /// The size of the connection's largest head.
    largest: usize,
}

/// Measures HTTP/2 header blocks by the lengths of their `HEADERS` and `CONTINUATION` frames.
struct Http2HeaderBlocks {
    frames: Http2FrameCursor,
    newest_stream: StreamId,
    /// The size of the current header block.
    bytes: usize,
    is_trailer: bool,
    is_in_last_frame: bool,
}

impl<S> HeaderMeter<S> {
    pub(super) fn new(stream: S, reservation: HeaderReservation, connection: Weak<ConnectionState>) -> Self {
        let http1 = Http1Heads { connection, ..Http1Heads::default() };
        let http2 = Http2HeaderBlocks {
            frames: Http2FrameCursor::before_preface(),
            newest_stream: StreamId::default(),
            bytes: 0,
            is_trailer: false,
            is_in_last_frame: false,
        };
        Self { stream, reservation, protocol: Protocol::Http2 { preface_left: PREFACE }, http1, http2 }
    }

    fn record_read(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Protocol::Http2 { preface_left: expected } = self.protocol {
            let length = expected.len().min(bytes.len());
            self.protocol = match expected.strip_prefix(&bytes[..length]) {
                Some(preface_left) => Protocol::Http2 { preface_left },
                None => Protocol::Http1,
            };
        }

        let buffered = match self.protocol {
            Protocol::Http2 { .. } => self.http2.record_read(bytes)?,
            Protocol::Http1 => self.http1.record_read(bytes.len()),
        };
        self.reservation.resize(buffered).map_err(io::Error::other)
    }
}

impl Http1Heads {
    /// Returns the size of the largest head so far, since hyper keeps its read buffer until the connection closes.
    fn record_read(&mut self, length: usize) -> usize {
        if let Some(request) = self.connection.upgrade().and_then(|connection| connection.awaited_request()) {
            if request != self.request {
                self.request = request;
                self.bytes = 0;
            }
            // Only the earlier reads are known to be part of the head. This one may be mostly body.
            self.largest = self.largest.max(self.bytes);
            self.bytes += length;
        }
        self.largest
    }
}

impl Http2HeaderBlocks {
    /// Returns the size of the unfinished header block. A finished one becomes a request with its own reservation.
    fn record_read(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut has_large_trailer = false;
        self.frames.advance(bytes, |frame| {
            match frame.kind {
                HEADERS => {
                    // New streams have increasing IDs (RFC 9113, section 5.1.1), so a block with an older ID is
                    // a trailer. The bytes of an ID are big-endian, and so compare as the number does.
                    self.is_trailer = frame.stream <= self.newest_stream;
                    self.newest_stream = self.newest_stream.max(frame.stream);
                    self.bytes = frame.length;
                }
                CONTINUATION => self.bytes += frame.length,
                _ => self.bytes = 0,
            }
            self.is_in_last_frame = frame.flags & END_HEADERS != 0;
            has_large_trailer |= self.is_trailer && self.bytes > SMALL_HEADER_BYTES;
        });

        // Trailers wait behind an unread body, where no reservation covers them.
        if has_large_trailer {
            return Err(io::Error::other("a request's trailers are too large"));
        }
        if self.is_in_last_frame && self.frames.is_between_frames() {
            self.bytes = 0;
        }
        Ok(self.bytes)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderMeter<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;

        let result = self.record_read(&buf.filled()[before..]);
        if result.is_err() {
            // A failed read must not return data.
            buf.set_filled(before);
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeaderMeter<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
