//! Keeps the response of an endpoint that answers an upload early and closes the connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

const DELAY: Duration = Duration::from_millis(100);

/// A stream whose write errors are reported late. hyper gives up at a write error, even if the response has
/// already arrived, but it keeps reading while a write is pending.
pub(super) struct DelayedWriteErrors<S> {
    stream: S,
    error: Option<(io::ErrorKind, Pin<Box<Sleep>>)>,
}

impl<S: Unpin> DelayedWriteErrors<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, error: None }
    }

    fn poll_output<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let (kind, delay) = match &mut self.error {
            Some(error) => error,
            none => match ready!(operation(Pin::new(&mut self.stream), context)) {
                Ok(value) => return Poll::Ready(Ok(value)),
                Err(error) => none.insert((error.kind(), Box::pin(sleep(DELAY)))),
            },
        };
        delay.as_mut().poll(context).map(|()| Err((*kind).into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for DelayedWriteErrors<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for DelayedWriteErrors<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_output(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
