//! One stream of a SPDY session, and its read and write halves.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::frame::{Frame, Headers};
use super::session::SessionState;

/// The number of bytes read at once and sent in one data frame. With the headers of SPDY and WebSocket, it
/// fits into the 64 KiB that rustls encrypts for one system call.
const CHUNK_BYTES: usize = (64 << 10) - 32;
/// The maximum number of received chunks in one write.
const MAX_CHUNKS_PER_WRITE: usize = 16;

/// The peer reset the stream, or the connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream has been reset")]
#[non_exhaustive]
pub struct StreamEnded;

/// An event received on a stream. If the channel closes without [`StreamEvent::End`], the stream was reset.
#[derive(Debug)]
pub(super) enum StreamEvent {
    /// A chunk, with its share of the session's buffer limit.
    Data(Bytes, OwnedSemaphorePermit),
    End,
}

/// A stream of a [`Session`](super::Session). Dropping it before this side has finished it resets it.
#[derive(Debug)]
pub struct Stream {
    headers: Headers,
    reader: Reader,
    writer: Writer,
}

/// The read half of a stream.
#[derive(Debug)]
pub struct Reader {
    events: mpsc::UnboundedReceiver<StreamEvent>,
    _registration: Arc<StreamRegistration>,
}

/// The write half of a stream.
#[derive(Debug)]
pub struct Writer(Arc<StreamRegistration>);

/// Keeps a stream registered in its session until both halves have been dropped.
#[derive(Debug)]
struct StreamRegistration {
    session: Arc<SessionState>,
    id: u32,
}

impl Drop for StreamRegistration {
    fn drop(&mut self) {
        self.session.unregister(self.id);
    }
}

impl Stream {
    pub(super) fn new(
        session: Arc<SessionState>,
        id: u32,
        headers: Headers,
        events: mpsc::UnboundedReceiver<StreamEvent>,
    ) -> Self {
        let registration = Arc::new(StreamRegistration { session, id });
        let writer = Writer(Arc::clone(&registration));
        Self { headers, reader: Reader { events, _registration: registration }, writer }
    }

    /// The stream ID: odd if the client opened the stream.
    pub fn id(&self) -> u32 {
        self.writer.0.id
    }

    /// The headers that the stream was opened with.
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Splits the stream into its read and write halves.
    pub fn split(self) -> (Reader, Writer) {
        (self.reader, self.writer)
    }

    /// Copies data in both directions between the stream and `connection`, propagating half-closes. Returns when both
    /// directions are closed or the stream is reset.
    ///
    /// # Errors
    /// Returns a read error of `connection`, after which the stream is reset.
    pub async fn carry(self, connection: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let Self { mut reader, writer, .. } = self;
        let (from, mut to) = tokio::io::split(connection);
        let (ended, end) = oneshot::channel();
        let inbound = async move {
            reader.copy_to(&mut to).await;
            // The connection may already be closed by its peer.
            let _ = to.shutdown().await;
            // The receiver is gone only if `outbound` has ended, and this future with it.
            let _ = ended.send(());
            reader.wait_for_reset().await;
        };
        let outbound = async {
            send(from, writer).await?;
            // Wait for the peer to close its direction. A receive error can be ignored, because it means that
            // the `inbound` future has already ended.
            let _ = end.await;
            Ok(())
        };

        // `inbound` ends with a reset, and `outbound` when both directions are closed.
        tokio::select! {
            () = inbound => Ok(()),
            sent = outbound => sent,
        }
    }
}

/// Copies `from` to the stream, and finishes the stream at its end.
async fn send(mut from: impl AsyncRead + Unpin, writer: Writer) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(CHUNK_BYTES);
        let read = from.read_buf(&mut buffer).await?;

        // Errors of the writer are ignored: the inbound direction notices a closed session.
        if read == 0 {
            let _ = writer.finish().await;
            return Ok(());
        }
        if writer.write(buffer.split().freeze()).await.is_err() {
            return Ok(());
        }
    }
}

/// Writes the data of all `events` with vectored writes, and flushes.
async fn write_data(events: &[StreamEvent], mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut slices: Vec<_> = events
        .iter()
        .filter_map(|event| match event {
            StreamEvent::Data(data, _permit) => Some(IoSlice::new(data)),
            StreamEvent::End => None,
        })
        .collect();

    let mut unwritten = &mut slices[..];
    while !unwritten.is_empty() {
        match to.write_vectored(unwritten).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut unwritten, written),
        }
    }
    to.flush().await
}

impl Reader {
    /// Reads the next chunk; `None` once the peer has finished the stream.
    ///
    /// # Errors
    /// Returns [`StreamEnded`] if the stream was reset.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StreamEnded> {
        match self.events.recv().await {
            Some(StreamEvent::Data(data, _permit)) => Ok(Some(data)),
            Some(StreamEvent::End) => Ok(None),
            None => Err(StreamEnded),
        }
    }

    /// Copies data until the stream is finished or reset. The chunks that have arrived are written together.
    async fn copy_to(&mut self, mut to: impl AsyncWrite + Unpin) {
        // Keep draining after a write error: a connection that has stopped reading may still be sending.
        let mut is_writable = true;
        let mut events = Vec::new();
        while self.events.recv_many(&mut events, MAX_CHUNKS_PER_WRITE).await > 0 {
            if is_writable {
                is_writable = write_data(&events, &mut to).await.is_ok();
            }
            if matches!(events.last(), Some(StreamEvent::End)) {
                return;
            }
            events.clear();
        }
    }

    /// Resolves when the stream is reset, discarding data until then.
    async fn wait_for_reset(&mut self) {
        while self.events.recv().await.is_some() {}
    }
}

impl Writer {
    /// Writes a chunk, waiting while the connection applies backpressure.
    ///
    /// # Errors
    /// [`StreamEnded`] if the connection is closed.
    pub async fn write(&self, data: impl Into<Bytes>) -> Result<(), StreamEnded> {
        self.0.session.send(Frame::Data { id: self.0.id, data: data.into(), is_last: false }).await
    }

    /// Closes the write direction (half-close).
    ///
    /// # Errors
    /// [`StreamEnded`] if the connection is closed.
    pub async fn finish(self) -> Result<(), StreamEnded> {
        self.0.session.send(Frame::Data { id: self.0.id, data: Bytes::new(), is_last: true }).await?;
        self.0.session.mark_finished(self.0.id);
        Ok(())
    }
}
