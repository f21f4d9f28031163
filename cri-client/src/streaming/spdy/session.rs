//! One side of a SPDY connection: the table of its streams, and the task that reads and writes its frames.

use std::collections::HashMap;
use std::io;
use std::mem::DropGuard;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::codec::{FrameDecoder, FrameEncoder};
use super::frame::{CANCEL, Frame, Headers, ProtocolError, REFUSED_STREAM};
use super::stream::{Stream, StreamEnded, StreamEvent};

/// The number of unread bytes, across all streams, at which the session stops reading from the connection.
const MAX_BUFFERED_BYTES: usize = 4 << 20;
/// The overhead charged for each buffered chunk, in bytes.
const CHUNK_OVERHEAD: usize = 128;
const MAX_STREAMS: usize = 2048;
/// The capacities of the outgoing queues for control frames and for data frames.
const CONTROL_QUEUE: usize = 2 * MAX_STREAMS;
const DATA_QUEUE: usize = 8;
/// The target size of one write to the connection, in bytes.
const BATCH_BYTES: usize = 64 << 10;

// The client's streams have odd IDs, and the server's even ones.
const FIRST_CLIENT_ID: u32 = 1;
const FIRST_SERVER_ID: u32 = 2;

/// One side of a SPDY connection. Dropping it closes the connection and resets all open streams.
#[derive(Debug)]
pub struct Session {
    shared: Arc<SessionState>,
    incoming: mpsc::Receiver<Stream>,
    _running: AbortOnDropHandle<()>,
}

impl Session {
    /// Starts the server side of a session on an upgraded connection.
    pub fn server(connection: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self::start(connection, FIRST_SERVER_ID)
    }

    /// Starts the client side of a session on an upgraded connection.
    pub fn client(connection: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self::start(connection, FIRST_CLIENT_ID)
    }

    fn start(connection: impl AsyncRead + AsyncWrite + Send + 'static, first_id: u32) -> Self {
        let (control, control_rx) = mpsc::channel(CONTROL_QUEUE);
        let (data, data_rx) = mpsc::channel(DATA_QUEUE);
        let (incoming_tx, incoming) = mpsc::channel(1);

        let streams = StreamTable { entries: HashMap::new(), next_id: first_id, last_peer_id: 0 };
        let shared = Arc::new(SessionState { streams: Mutex::new(streams), control, data });
        let outgoing = OutgoingFrames { control: control_rx, data: data_rx };
        let running = tokio::spawn(run(connection, Arc::clone(&shared), outgoing, incoming_tx));
        Self { shared, incoming, _running: AbortOnDropHandle::new(running) }
    }

    /// Accepts the next stream that the peer opens; `None` once the connection is closed.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.incoming.recv().await
    }

    /// Opens a stream and waits until the peer has accepted it.
    ///
    /// # Errors
    /// [`StreamEnded`] if the peer refuses the stream or the connection is closed.
    pub async fn open(&self, headers: Headers) -> Result<Stream, StreamEnded> {
        let (accepted, reply) = oneshot::channel();
        let stream = SessionState::open(&self.shared, headers, accepted)?;
        reply.await.map_err(|_| StreamEnded)?;
        Ok(stream)
    }
}

/// The state shared between a session's streams and its connection task.
#[derive(Debug)]
pub(super) struct SessionState {
    streams: Mutex<StreamTable>,
    control: mpsc::Sender<Frame>,
    data: mpsc::Sender<Frame>,
}

#[derive(Debug)]
struct StreamTable {
    entries: HashMap<u32, StreamEntry>,
    /// The ID of the next locally opened stream.
    next_id: u32,
    /// The ID of the latest stream that the peer opened.
    last_peer_id: u32,
}

impl StreamTable {
    /// Whether a stream ID or ping ID has this side's parity.
    fn is_local_id(&self, id: u32) -> bool {
        id % 2 == self.next_id % 2
    }
}

/// The connection task's ends of the queues in [`SessionState`].
struct OutgoingFrames {
    control: mpsc::Receiver<Frame>,
    data: mpsc::Receiver<Frame>,
}

#[derive(Debug)]
struct StreamEntry {
    events: mpsc::UnboundedSender<StreamEvent>,
    /// Notified when the peer accepts a locally opened stream.
    accepted: Option<oneshot::Sender<()>>,
    /// Whether this side has sent FIN.
    sent_fin: bool,
    /// Whether the peer has sent FIN. Later frames are dropped, because FINs do not count against the buffer
    /// limit and could pile up without bound.
    received_fin: bool,
}

impl SessionState {
    fn new_stream(
        self: &Arc<Self>,
        id: u32,
        headers: Headers,
        accepted: Option<oneshot::Sender<()>>,
    ) -> (StreamEntry, Stream) {
        let (events, inbox) = mpsc::unbounded_channel();
        let stream = Stream::new(Arc::clone(self), id, headers, inbox);
        (StreamEntry { events, accepted, sent_fin: false, received_fin: false }, stream)
    }

    fn open(
        self: &Arc<Self>,
        headers: Headers,
        accepted: oneshot::Sender<()>,
    ) -> Result<Stream, StreamEnded> {
        let mut streams = self.streams.lock();
        let id = streams.next_id;
        let (entry, stream) = self.new_stream(id, headers.clone(), Some(accepted));

        // Queue the frame while holding the lock, because stream IDs must be sent in increasing order.
        let sent = self.control.try_send(Frame::SynStream { id, headers, is_last: false });
        if sent.is_err() {
            // Unlock first: dropping a stream takes the same lock.
            drop(streams);
            return Err(StreamEnded);
        }

        streams.next_id += 2;
        streams.entries.insert(id, entry);
        Ok(stream)
    }

    pub(super) async fn send(&self, frame: Frame) -> Result<(), StreamEnded> {
        self.data.send(frame).await.map_err(|_| StreamEnded)
    }

    /// Records that this side has sent FIN on a stream.
    pub(super) fn mark_finished(&self, id: u32) {
        if let Some(entry) = self.streams.lock().entries.get_mut(&id) {
            entry.sent_fin = true;
        }
    }

    /// Unregisters a stream after both of its halves have been dropped.
    pub(super) fn unregister(&self, id: u32) {
        let entry = self.streams.lock().entries.remove(&id);
        // A stream on which this side has sent FIN is not reset; later data on it is dropped.
        if entry.is_none_or(|entry| entry.sent_fin) {
            return;
        }

        // Queue the reset behind earlier data, or on the control queue if the data queue is full. A closed
        // connection needs no reset, and a destructor cannot wait for room.
        let reset = Frame::Reset { id, status: CANCEL };
        if let Err(mpsc::error::TrySendError::Full(reset)) = self.data.try_send(reset) {
            let _ = self.control.try_send(reset);
        }
    }

    /// Passes an event to a stream's reader, unless the stream is unknown or the peer has finished it.
    fn deliver(&self, id: u32, event: StreamEvent) {
        if let Some(entry) = self.streams.lock().entries.get_mut(&id)
            && !entry.received_fin
        {
            entry.received_fin = matches!(event, StreamEvent::End);
            // The event is dropped if the reader is gone.
            let _ = entry.events.send(event);
        }
    }

    fn send_control(&self, frame: Frame) -> Result<(), ProtocolError> {
        self.control.try_send(frame).map_err(|_| ProtocolError::ControlQueueFull)
    }
}

/// Drives the connection until it is closed or fails.
async fn run(
    connection: impl AsyncRead + AsyncWrite,
    shared: Arc<SessionState>,
    outgoing: OutgoingFrames,
    incoming_tx: mpsc::Sender<Stream>,
) {
    // A guard resets the streams even if this task is aborted.
    let _reset_streams = DropGuard::new(Arc::clone(&shared), |shared| {
        let entries = std::mem::take(&mut shared.streams.lock().entries);
        drop(entries);
    });

    // All streams are reset as soon as either reading or writing ends, and that is how they learn of an error.
    let (from, to) = tokio::io::split(connection);
    tokio::select! {
        _ = read(from, shared, incoming_tx) => {}
        _ = write(to, outgoing) => {}
    }
}

async fn write(mut to: impl AsyncWrite + Unpin, mut outgoing: OutgoingFrames) -> io::Result<()> {
    let mut encoder = FrameEncoder::new();
    let mut batch = BytesMut::new();
    loop {
        // Control frames go first, so that a stream is opened or accepted before its data is sent.
        let first = tokio::select! {
            biased;
            Some(frame) = outgoing.control.recv() => frame,
            Some(frame) = outgoing.data.recv() => frame,
            else => return Ok(()),
        };
        encoder.encode(&first, &mut batch);

        // Frames that are already queued share the write.
        while batch.len() < BATCH_BYTES
            && let Ok(frame) = outgoing.control.try_recv().or_else(|_| outgoing.data.try_recv())
        {
            encoder.encode(&frame, &mut batch);
        }

        to.write_all(&batch).await?;
        to.flush().await?;
        batch.clear();
    }
}

async fn read(
    mut from: impl AsyncRead + Unpin,
    shared: Arc<SessionState>,
    incoming_tx: mpsc::Sender<Stream>,
) -> io::Result<()> {
    let mut decoder = FrameDecoder::new();
    let mut input = BytesMut::new();
    let buffer_permits = Arc::new(Semaphore::new(MAX_BUFFERED_BYTES));
    loop {
        while let Some(frame) = decoder.decode(&mut input)? {
            match frame {
                Frame::SynStream { id, headers, is_last } => {
                    if let Some(stream) = shared.handle_syn_stream(id, headers, is_last)? {
                        incoming_tx.send(stream).await.map_err(io::Error::other)?;
                    }
                }
                Frame::Data { id, data, is_last } => {
                    if !data.is_empty() {
                        // A chunk holds its permits until it is read. Waiting for them is the only backpressure.
                        let cost = u32::try_from(data.len() + CHUNK_OVERHEAD).map_err(io::Error::other)?;
                        let permit = Arc::clone(&buffer_permits).acquire_many_owned(cost).await;
                        shared.deliver(id, StreamEvent::Data(data, permit.map_err(io::Error::other)?));
                    }
                    if is_last {
                        shared.deliver(id, StreamEvent::End);
                    }
                }
                Frame::GoAway => return Ok(()),
                other => shared.handle_control(other)?,
            }
        }

        input.reserve(BATCH_BYTES);
        if from.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}

impl SessionState {
    /// Handles a `SYN_STREAM` from the peer. Returns `None` if the stream limit is reached.
    fn handle_syn_stream(
        self: &Arc<Self>,
        id: u32,
        headers: Headers,
        is_last: bool,
    ) -> Result<Option<Stream>, ProtocolError> {
        let mut streams = self.streams.lock();
        if streams.is_local_id(id) || id <= streams.last_peer_id {
            return Err(ProtocolError::StreamId);
        }
        streams.last_peer_id = id;

        if streams.entries.len() >= MAX_STREAMS {
            self.send_control(Frame::Reset { id, status: REFUSED_STREAM })?;
            return Ok(None);
        }

        let (entry, stream) = self.new_stream(id, headers, None);
        streams.entries.insert(id, entry);
        // Unlock first: delivering to a stream and dropping it take the same lock.
        drop(streams);

        if is_last {
            self.deliver(id, StreamEvent::End);
        }
        self.send_control(Frame::SynReply { id, is_last: false })?;
        Ok(Some(stream))
    }

    fn handle_control(&self, frame: Frame) -> Result<(), ProtocolError> {
        match frame {
            Frame::SynReply { id, is_last } => {
                let accepted =
                    self.streams.lock().entries.get_mut(&id).and_then(|entry| entry.accepted.take());
                if let Some(accepted) = accepted {
                    // The caller that opened the stream may have stopped waiting.
                    let _ = accepted.send(());
                }
                if is_last {
                    self.deliver(id, StreamEvent::End);
                }
            }
            Frame::Reset { id, .. } => {
                // This closes the stream's channel of events, which its reader takes for a reset.
                self.streams.lock().entries.remove(&id);
            }
            // Echo only the peer's pings. This side sends none.
            Frame::Ping(id) if !self.streams.lock().is_local_id(id) => self.send_control(Frame::Ping(id))?,
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
