//! The receive buffer of a connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::AsyncRead;
use tokio_util::io::poll_read_buf;

const MIN_READ_SIZE: usize = 8 * 1024;
const MAX_READ_SIZE: usize = 256 * 1024;

/// Received bytes that have not been parsed yet. Reads grow as long as they fill the buffer.
pub(super) struct ReadBuffer {
    pub(super) bytes: BytesMut,
    read_size: usize,
}

impl Default for ReadBuffer {
    fn default() -> Self {
        Self { bytes: BytesMut::new(), read_size: MIN_READ_SIZE }
    }
}

impl ReadBuffer {
    /// Reads once. The end of the stream is `Ok(0)`.
    pub(super) fn poll_fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.bytes.capacity() - self.bytes.len() < self.read_size / 2 {
            self.bytes.reserve(self.read_size);
        }
        let length = ready!(poll_read_buf(Pin::new(stream), context, &mut self.bytes))?;
        if self.bytes.len() == self.bytes.capacity() {
            self.read_size = MAX_READ_SIZE.min(2 * self.read_size);
        }
        Poll::Ready(Ok(length))
    }

    /// Frees a buffer that a large response has grown, with its content.
    pub(super) fn shrink(&mut self) {
        if self.read_size > MIN_READ_SIZE {
            *self = Self::default();
        }
    }
}
