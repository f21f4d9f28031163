//! Tells a connection that ends between TLS records from one that is cut inside a record, which rustls does not.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream that follows the boundaries of the TLS records read from it.
#[derive(Debug)]
pub(crate) struct RecordTracker<S> {
    io: S,
    /// The part of the next record's header that has been read.
    header: Vec<u8>,
    /// The number of unread bytes in the current record.
    remaining: usize,
}

impl<S> RecordTracker<S> {
    pub(crate) fn new(io: S) -> Self {
        Self { io, header: Vec::new(), remaining: 0 }
    }

    pub(crate) fn is_between_records(&self) -> bool {
        self.header.is_empty() && self.remaining == 0
    }

    /// Accounts for `bytes` that were read, which may begin and end anywhere in a record.
    fn advance(&mut self, mut bytes: &[u8]) {
        // Each round skips the rest of the current record, and takes one byte of the next header.
        while let Some([byte, rest @ ..]) = bytes.get(self.remaining..) {
            bytes = rest;
            self.remaining = 0;
            self.header.push(*byte);

            if let [_content_type, _major, _minor, length_high, length_low] = self.header[..] {
                self.remaining = u16::from_be_bytes([length_high, length_low]).into();
                self.header.clear();
            }
        }

        // The bytes that are left all belong to the current record.
        self.remaining -= bytes.len();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RecordTracker<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
        self.advance(&buffer.filled()[start..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RecordTracker<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(cx, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
