//! Removes an invalid `:authority` from the requests on an HTTP/2 connection.
//!
//! Go's gRPC clients send a socket path as the authority, plain or escaped, and etcdctl 3.4 sends a whole URL.
//! Both are invalid under RFC 3986, so h2 resets the stream before any service sees it.
//!
//! The first request decides. If its authority is valid, the connection passes through unchanged. Otherwise all
//! header blocks are decoded and forwarded as literals, because HPACK is stateful.

mod frames;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use tokio::io::{AsyncRead, ReadBuf};

use self::frames::{FrameRewriter, PREFACE};

/// The size of one read while frames are rewritten.
const READ_BYTES: usize = 8192;

/// Reads a client's bytes for an HTTP/2 server that has the default frame size and header table size.
pub struct AuthorityRewriter<R> {
    inner: R,
    /// `None` once all bytes pass through.
    frames: Option<Box<FrameRewriter>>,
    /// The bytes that wait for the rest of their frame or header block.
    input: Vec<u8>,
    output: Vec<u8>,
}

impl<R: AsyncRead + Unpin> AuthorityRewriter<R> {
    /// Wraps a connection from which nothing has been read.
    pub fn new(inner: R) -> Self {
        Self { inner, frames: Some(Box::new(FrameRewriter::new())), input: Vec::new(), output: Vec::new() }
    }

    /// Returns the connection.
    pub fn get_ref(&self) -> &R {
        &self.inner
    }

    /// Returns the connection, for writing.
    pub fn get_mut(&mut self) -> &mut R {
        &mut self.inner
    }

    /// Waits for the client's first bytes, without consuming them, and returns whether they are the HTTP/2 preface.
    ///
    /// # Errors
    /// Fails if reading fails.
    pub async fn speaks_http2(&mut self) -> io::Result<bool> {
        poll_fn(|cx| self.poll_output(cx)).await?;
        Ok(self.output.starts_with(PREFACE))
    }

    /// Reads until there is output, or rewriting has ended.
    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.output.is_empty()
            && let Some(frames) = &mut self.frames
        {
            let flow = frames.rewrite(&mut self.input, &mut self.output)?;
            if flow.is_break() {
                self.stop_rewriting();
            } else if self.output.is_empty() {
                // The next frame is incomplete. If the connection ends first, the server gets the fragment.
                let count = ready!(self.poll_input(cx))?;
                if count == 0 {
                    self.stop_rewriting();
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads from the connection into `input`, and returns the number of bytes.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut chunk = [0; READ_BYTES];
        let mut chunk = ReadBuf::new(&mut chunk);
        ready!(Pin::new(&mut self.inner).poll_read(cx, &mut chunk))?;
        self.input.extend_from_slice(chunk.filled());
        Poll::Ready(Ok(chunk.filled().len()))
    }

    /// Lets the buffered input and all later bytes pass through unchanged.
    fn stop_rewriting(&mut self) {
        self.frames = None;
        self.output.extend(std::mem::take(&mut self.input));
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_output(cx))?;
        if self.output.is_empty() {
            return Pin::new(&mut self.inner).poll_read(cx, buffer);
        }

        let length = self.output.len().min(buffer.remaining());
        buffer.put_slice(self.output.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl<R> fmt::Debug for AuthorityRewriter<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthorityRewriter").finish_non_exhaustive()
    }
}
