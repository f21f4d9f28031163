//! Feeds bytes to asynchronous parsers.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};

/// A connection that delivers at most `size` bytes for each read.
pub(crate) struct Chunked<'b> {
    pub(crate) rest: &'b [u8],
    pub(crate) size: usize,
}

impl AsyncRead for Chunked<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (chunk, rest) = self.rest.split_at(self.size.min(self.rest.len()).min(buffer.remaining()));
        buffer.put_slice(chunk);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

/// Runs `work` on a paused clock. Returns `None` if it never finishes.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let limited = async { tokio::time::timeout(std::time::Duration::from_secs(1), work).await.ok() };
    runtime.expect("a runtime without I/O starts").block_on(limited)
}
