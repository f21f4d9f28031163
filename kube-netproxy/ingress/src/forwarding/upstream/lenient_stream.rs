//! Keeps the response of an HTTP/1.1 endpoint that closes its connection abruptly.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::limiter::SocketPermit;

/// A stream that discards its output after a write error, and leaves it to reads to report the end. hyper gives up
/// at a write error, even if the response to an upload has already arrived.
///
/// TLS may also end without `close_notify`, as nginx allows. hyper still detects a truncated body that is chunked
/// or has a length.
pub(super) struct LenientStream<S> {
    stream: S,
    is_broken: bool,
    /// The stream holds the permit, since it outlives its HTTP connection after an upgrade.
    _permit: SocketPermit,
}

impl<S: Unpin> LenientStream<S> {
    pub(super) fn new(stream: S, permit: SocketPermit) -> Self {
        Self { stream, is_broken: false, _permit: permit }
    }

    fn poll_output<T>(
        &mut self,
        context: &mut Context<'_>,
        discarded: T,
        operation: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if !self.is_broken
            && let Ok(value) = ready!(operation(Pin::new(&mut self.stream), context))
        {
            return Poll::Ready(Ok(value));
        }
        self.is_broken = true;
        Poll::Ready(Ok(discarded))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LenientStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_output(context, bytes.len(), |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, (), |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
