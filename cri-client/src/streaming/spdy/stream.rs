use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::frame::{Frame, Headers};
use super::session::Shared;

/// Bytes read at once, and sent in one frame.
const PIECE: usize = 32 << 10;

/// The peer reset the stream, or the connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream has been reset")]
#[non_exhaustive]
pub struct Ended;

/// What arrives on a stream. Without [`Event::End`] before it, the end of the channel is a reset.
#[derive(Debug)]
pub(super) enum Event {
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
    events: mpsc::UnboundedReceiver<Event>,
    _membership: Arc<Membership>,
}

/// The write half of a stream.
#[derive(Debug)]
pub struct Writer(Arc<Membership>);

/// A stream's place in its session, until both halves have been dropped.
#[derive(Debug)]
struct Membership {
    session: Arc<Shared>,
    id: u32,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.session.leave(self.id);
    }
}

impl Stream {
    pub(super) fn new(
        session: Arc<Shared>,
        id: u32,
        headers: Headers,
        events: mpsc::UnboundedReceiver<Event>,
    ) -> Self {
        let membership = Arc::new(Membership { session, id });
        let writer = Writer(Arc::clone(&membership));
        Self { headers, reader: Reader { events, _membership: membership }, writer }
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
    /// A read error of `connection`; the stream is then reset.
    #[doc(alias = "copy_bidirectional")]
    pub async fn carry(self, connection: impl AsyncRead + AsyncWrite) -> std::io::Result<()> {
        let Self { mut reader, writer, .. } = self;
        let (from, mut to) = tokio::io::split(connection);
        let (ended, end) = oneshot::channel();
        let inbound = async move {
            // Who does not read any more may still have something to say.
            let mut is_read = true;
            while let Ok(Some(data)) = reader.next().await {
                is_read = is_read && to.write_all(&data).await.is_ok() && to.flush().await.is_ok();
            }
            // It may have been closed from the other side.
            let _closed = to.shutdown().await;
            let _heard = ended.send(());
            reader.reset().await;
        };
        let outbound = async {
            send(from, writer).await?;
            // Without an answer `inbound` has ended, and this with it.
            let _ended = end.await;
            Ok(())
        };
        tokio::select! {
            () = inbound => Ok(()),
            sent = outbound => sent,
        }
    }
}

async fn send(mut from: impl AsyncRead + Unpin, writer: Writer) -> std::io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(PIECE);
        let read = from.read_buf(&mut buffer).await?;
        // A connection that is over is noticed by the other direction.
        if read == 0 {
            let _over = writer.finish().await;
            return Ok(());
        }
        if writer.write(buffer.split().freeze()).await.is_err() {
            return Ok(());
        }
    }
}

impl Reader {
    /// Reads the next chunk; `None` once the peer has finished the stream.
    ///
    /// # Errors
    /// [`Ended`] after a reset.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Ended> {
        match self.events.recv().await {
            Some(Event::Data(data, _room)) => Ok(Some(data)),
            Some(Event::End) => Ok(None),
            None => Err(Ended),
        }
    }

    /// Resolves when the stream is reset, and drops what arrives until then.
    async fn reset(&mut self) {
        while self.events.recv().await.is_some() {}
    }
}

impl Writer {
    /// Writes a chunk, waiting while the connection applies backpressure.
    ///
    /// # Errors
    /// [`Ended`] if the connection is closed.
    pub async fn write(&self, data: impl Into<Bytes>) -> Result<(), Ended> {
        self.0.session.send(Frame::Data { id: self.0.id, data: data.into(), is_last: false }).await
    }

    /// Closes the write direction (half-close).
    ///
    /// # Errors
    /// [`Ended`] if the connection is closed.
    pub async fn finish(self) -> Result<(), Ended> {
        self.0.session.send(Frame::Data { id: self.0.id, data: Bytes::new(), is_last: true }).await?;
        self.0.session.finished(self.0.id);
        Ok(())
    }
}
