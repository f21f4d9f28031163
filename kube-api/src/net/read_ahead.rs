//! Reads bulk data from a socket in large pieces. rustls asks for as little as 4 KiB with each system call.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

const BUFFER_BYTES: usize = 64 << 10;

/// A stream that buffers its input only while more arrives than the caller asks for. A `BufReader` would keep
/// its buffer for each idle connection.
#[derive(Debug)]
pub(crate) struct ReadAhead<S> {
    io: S,
    unread: BytesMut,
    /// Whether the last read from `io` filled its buffer, so that more data is probably waiting.
    has_backlog: bool,
}

impl<S> ReadAhead<S> {
    pub(crate) fn new(io: S) -> Self {
        Self { io, unread: BytesMut::new(), has_backlog: false }
    }
}

impl<S: AsyncRead + Unpin> ReadAhead<S> {
    fn poll_refill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        self.has_backlog = false;

        let length = ready!(poll_read_buf(Pin::new(&mut self.io), cx, &mut buffer))?;
        if length > 0 {
            self.has_backlog = length == BUFFER_BYTES;
            self.unread = buffer;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            if !self.has_backlog {
                ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
                self.has_backlog = buffer.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            ready!(self.poll_refill(cx))?;
        }

        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..length]);
        self.unread.advance(length);
        if self.unread.is_empty() {
            self.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio_util::io::InspectReader;

    use super::*;

    #[tokio::test]
    async fn read_ahead_reads_bulk_data_in_large_pieces_and_frees_its_buffer() {
        let sent = Vec::from_iter((0..251).cycle().take(4096 + BUFFER_BYTES + 10_000));
        let mut reads = Vec::new();
        let mut stream = ReadAhead::new(InspectReader::new(&sent[..], |read| reads.push(read.len())));

        let mut received = Vec::<u8>::new();
        let mut piece = [0; 4096];
        while let length @ 1.. = stream.read(&mut piece).await.unwrap() {
            received.extend(&piece[..length]);
        }

        assert_eq!(stream.unread.capacity(), 0);
        assert_eq!(reads, [4096, BUFFER_BYTES, 10_000, 0]);
        assert_eq!(received, sent);
    }
}
