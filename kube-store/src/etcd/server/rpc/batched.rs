//! A write buffer that lets a connection's task send many HTTP/2 frames with one system call.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The number of buffered bytes at which a write is forced.
const MAX_BUFFERED: usize = 128 << 10;
/// The buffer capacity that an idle connection retains.
const IDLE_CAPACITY: usize = 16 << 10;

/// A connection that buffers writes until its [`FlushHandle`] flushes them or the buffer is full. HTTP/2
/// flushes every frame, and a frame is much smaller than what one system call can write.
pub(super) struct BufferedConnection<C>(Arc<Mutex<WriteBuffer<C>>>);

/// Flushes the buffer of a [`BufferedConnection`].
pub(super) struct FlushHandle<C>(Arc<Mutex<WriteBuffer<C>>>);

struct WriteBuffer<C> {
    connection: C,
    pending: Vec<u8>,
    written: usize,
}

/// Wraps `connection` in a write buffer, and returns it with its flush handle.
pub(super) fn batched<C>(connection: C) -> (BufferedConnection<C>, FlushHandle<C>) {
    let inner = Arc::new(Mutex::new(WriteBuffer { connection, pending: Vec::new(), written: 0 }));
    (BufferedConnection(inner.clone()), FlushHandle(inner))
}

impl<C: AsyncWrite + Unpin> WriteBuffer<C> {
    fn poll_write_out(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.pending.get(self.written..).filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.connection).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.written += written,
            }
        }
        self.pending.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Writes out the buffer if it is full.
    fn poll_reserve(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.pending.len() < MAX_BUFFERED { Poll::Ready(Ok(())) } else { self.poll_write_out(cx) }
    }
}

impl<C: AsyncWrite + Unpin> FlushHandle<C> {
    /// Writes out all buffered bytes and flushes the connection.
    pub(super) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_write_out(cx))?;
        Pin::new(&mut inner.connection).poll_flush(cx)
    }

    /// Releases excess buffer capacity if the buffer is empty.
    pub(super) fn shrink_buffer(&self) {
        let mut inner = self.0.lock();
        if inner.pending.is_empty() {
            inner.pending.shrink_to(IDLE_CAPACITY);
        }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for BufferedConnection<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().connection).poll_read(cx, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for BufferedConnection<C> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_reserve(cx))?;
        inner.pending.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_reserve(cx))?;
        for buffer in buffers {
            inner.pending.extend_from_slice(buffer);
        }
        Poll::Ready(Ok(buffers.iter().map(|buffer| buffer.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing, because [`FlushHandle`] flushes many frames at once.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_write_out(cx))?;
        Pin::new(&mut inner.connection).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn buffered_writes_are_sent_only_on_explicit_flush() {
        let (near, mut far) = tokio::io::duplex(1 << 20);
        let (mut batched, flusher) = batched(near);
        batched.write_all(b"one").await.unwrap();
        batched.flush().await.unwrap();
        batched.write_all(b"two").await.unwrap();
        let mut read = [0; 6];
        assert!(futures::poll!(std::pin::pin!(far.read(&mut read))).is_pending(), "it waits for more");
        poll_fn(|cx| flusher.poll_flush(cx)).await.unwrap();
        far.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"onetwo");
    }

    #[tokio::test]
    async fn full_write_buffer_is_sent_without_flush() {
        let (near, mut far) = tokio::io::duplex(1 << 20);
        let (mut batched, flusher) = batched(near);
        let all = vec![7; 3 * MAX_BUFFERED];
        for part in all.chunks(MAX_BUFFERED / 4) {
            batched.write_all(part).await.unwrap();
        }
        let mut read = vec![0; 2 * MAX_BUFFERED];
        far.read_exact(&mut read).await.unwrap();
        batched.shutdown().await.unwrap();
        read.clear();
        far.read_to_end(&mut read).await.unwrap();
        assert_eq!(read.len(), MAX_BUFFERED);
        flusher.shrink_buffer();
        assert!(flusher.0.lock().pending.capacity() <= IDLE_CAPACITY);
    }
}
