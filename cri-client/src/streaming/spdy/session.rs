use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::codec::{Decoder, Encoder};
use super::frame::{CANCEL, Frame, Headers, Malformed, REFUSED};
use super::stream::{Ended, Event, Stream};

/// Bytes that may wait for the readers of all streams before the connection is read no further.
const ROOM: usize = 4 << 20;
/// What a piece costs beside its bytes.
const PIECE_COST: usize = 128;
const MAX_STREAMS: usize = 2048;
/// Frames that may wait to be sent: those that answer or end a stream, and those with data.
const CONTROL_QUEUE: usize = 2 * MAX_STREAMS;
const DATA_QUEUE: usize = 8;
/// Bytes written at once.
const BATCH: usize = 64 << 10;

/// One side of a SPDY connection. Dropping it closes the connection and resets all open streams.
#[derive(Debug)]
pub struct Session {
    shared: Arc<Shared>,
    opened: mpsc::Receiver<Stream>,
    _running: AbortOnDropHandle<()>,
}

impl Session {
    /// Starts the server side of a session on an upgraded connection.
    pub fn server(connection: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self::start(connection, 2)
    }

    /// Starts the client side of a session on an upgraded connection.
    pub fn client(connection: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self::start(connection, 1)
    }

    fn start(connection: impl AsyncRead + AsyncWrite + Send + 'static, first: u32) -> Self {
        let (control, controls) = mpsc::channel(CONTROL_QUEUE);
        let (data, datas) = mpsc::channel(DATA_QUEUE);
        let (opening, opened) = mpsc::channel(1);
        let streams = Streams { inboxes: HashMap::new(), next: first, newest: 0 };
        let shared = Arc::new(Shared { streams: Mutex::new(streams), control, data });
        let running = tokio::spawn(run(connection, Arc::clone(&shared), (controls, datas), opening));
        Self { shared, opened, _running: AbortOnDropHandle::new(running) }
    }

    /// Accepts the next stream that the peer opens; `None` once the connection is closed.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.opened.recv().await
    }

    /// Opens a stream and waits until the peer has accepted it.
    ///
    /// # Errors
    /// [`Ended`] if the peer refuses the stream or the connection is closed.
    pub async fn open(&self, headers: Headers) -> Result<Stream, Ended> {
        let (taken, reply) = oneshot::channel();
        let stream = Shared::open(&self.shared, headers, taken)?;
        reply.await.map_err(|_| Ended)?;
        Ok(stream)
    }
}

/// What a session's streams and its connection have in common.
#[derive(Debug)]
pub(super) struct Shared {
    streams: Mutex<Streams>,
    control: mpsc::Sender<Frame>,
    data: mpsc::Sender<Frame>,
}

#[derive(Debug)]
struct Streams {
    inboxes: HashMap<u32, Inbox>,
    /// The number of the next stream opened here.
    next: u32,
    /// The number of the newest one opened there.
    newest: u32,
}

#[derive(Debug)]
struct Inbox {
    events: mpsc::UnboundedSender<Event>,
    /// Told when the other side has taken a stream opened here.
    taken: Option<oneshot::Sender<()>>,
    /// Whether this side has sent its last piece.
    is_finished: bool,
    /// Whether the other side has. What it sends all the same is dropped: ends take no room, and would pile up without a bound.
    is_ended: bool,
}

impl Shared {
    fn join(
        self: &Arc<Self>,
        id: u32,
        headers: Headers,
        taken: Option<oneshot::Sender<()>>,
    ) -> (Inbox, Stream) {
        let (events, inbox) = mpsc::unbounded_channel();
        let stream = Stream::new(Arc::clone(self), id, headers, inbox);
        (Inbox { events, taken, is_finished: false, is_ended: false }, stream)
    }

    fn open(self: &Arc<Self>, headers: Headers, taken: oneshot::Sender<()>) -> Result<Stream, Ended> {
        let mut streams = self.streams.lock();
        let id = streams.next;
        let (inbox, stream) = self.join(id, headers.clone(), Some(taken));
        // Sent before anybody else can take a number: they have to rise.
        let sent = self.control.try_send(Frame::Open { id, headers, is_last: false });
        if sent.is_ok() {
            streams.next += 2;
            streams.inboxes.insert(id, inbox);
        }
        // A stream that is dropped locks them again.
        drop(streams);
        sent.map(|()| stream).map_err(|_| Ended)
    }

    pub(super) async fn send(&self, frame: Frame) -> Result<(), Ended> {
        self.data.send(frame).await.map_err(|_| Ended)
    }

    /// This side has sent its last piece.
    pub(super) fn finished(&self, id: u32) {
        if let Some(inbox) = self.streams.lock().inboxes.get_mut(&id) {
            inbox.is_finished = true;
        }
    }

    /// Nobody here holds the stream any more.
    pub(super) fn leave(&self, id: u32) {
        let left = self.streams.lock().inboxes.remove(&id);
        // After its own end a stream is left as it is; what still arrives on it is dropped.
        if left.is_some_and(|inbox| !inbox.is_finished) {
            // Behind what was written before, unless that has to wait. Without a connection there is nobody to tell.
            let reset = Frame::Reset { id, why: CANCEL };
            if let Err(mpsc::error::TrySendError::Full(reset)) = self.data.try_send(reset) {
                let _over = self.control.try_send(reset);
            }
        }
    }

    fn deliver(&self, id: u32, event: Event) {
        if let Some(inbox) = self.streams.lock().inboxes.get_mut(&id).filter(|inbox| !inbox.is_ended) {
            inbox.is_ended = matches!(event, Event::End);
            // Dropped when nobody reads it.
            let _unread = inbox.events.send(event);
        }
    }

    fn answer(&self, frame: Frame) -> Result<(), Malformed> {
        self.control
            .try_send(frame)
            .map_err(|_| Malformed("control frame queue is full: peer is not reading replies"))
    }
}

/// Tells all streams that the connection is over, also when its task is aborted.
struct Over(Arc<Shared>);

impl Drop for Over {
    fn drop(&mut self) {
        let left = std::mem::take(&mut self.0.streams.lock().inboxes);
        drop(left);
    }
}

async fn run(
    connection: impl AsyncRead + AsyncWrite,
    shared: Arc<Shared>,
    queues: (mpsc::Receiver<Frame>, mpsc::Receiver<Frame>),
    opening: mpsc::Sender<Stream>,
) {
    let _over = Over(Arc::clone(&shared));
    let (from, to) = tokio::io::split(connection);
    // Whoever broke it, the streams learn the same.
    tokio::select! {
        _ = read(from, shared, opening) => {}
        _ = write(to, queues) => {}
    }
}

async fn write(
    mut to: impl AsyncWrite + Unpin,
    (mut controls, mut datas): (mpsc::Receiver<Frame>, mpsc::Receiver<Frame>),
) -> io::Result<()> {
    let (mut encoder, mut batch) = (Encoder::new(), BytesMut::new());
    loop {
        // Answers first: a stream's data waits until it has been taken.
        let first = tokio::select! {
            biased;
            Some(frame) = controls.recv() => frame,
            Some(frame) = datas.recv() => frame,
            else => return Ok(()),
        };
        encoder.encode(&first, &mut batch);
        while batch.len() < BATCH
            && let Ok(frame) = controls.try_recv().or_else(|_| datas.try_recv())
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
    shared: Arc<Shared>,
    opening: mpsc::Sender<Stream>,
) -> io::Result<()> {
    let malformed = |error: Malformed| io::Error::new(io::ErrorKind::InvalidData, error);
    let (mut decoder, mut input, room) = (Decoder::new(), BytesMut::new(), Arc::new(Semaphore::new(ROOM)));
    loop {
        while let Some(frame) = decoder.decode(&mut input).map_err(malformed)? {
            match frame {
                Frame::Open { id, headers, is_last } => {
                    if let Some(stream) = shared.opened(id, headers, is_last).map_err(malformed)? {
                        opening.send(stream).await.map_err(io::Error::other)?;
                    }
                }
                Frame::Data { id, data, is_last } => {
                    if !data.is_empty() {
                        let cost = u32::try_from(data.len() + PIECE_COST).map_err(io::Error::other)?;
                        let taken = Arc::clone(&room).acquire_many_owned(cost).await;
                        shared.deliver(id, Event::Data(data, taken.map_err(io::Error::other)?));
                    }
                    if is_last {
                        shared.deliver(id, Event::End);
                    }
                }
                Frame::GoAway => return Ok(()),
                other => shared.told(other).map_err(malformed)?,
            }
        }
        input.reserve(BATCH);
        if from.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}

impl Shared {
    /// The other side opens a stream; `None` if there are too many.
    fn opened(
        self: &Arc<Self>,
        id: u32,
        headers: Headers,
        is_last: bool,
    ) -> Result<Option<Stream>, Malformed> {
        let mut streams = self.streams.lock();
        if id % 2 == streams.next % 2 || id <= streams.newest {
            return Err(Malformed("stream ID is out of sequence"));
        }
        streams.newest = id;
        if streams.inboxes.len() >= MAX_STREAMS {
            return self.answer(Frame::Reset { id, why: REFUSED }).map(|()| None);
        }
        let (inbox, stream) = self.join(id, headers, None);
        streams.inboxes.insert(id, inbox);
        drop(streams);
        if is_last {
            self.deliver(id, Event::End);
        }
        self.answer(Frame::Reply { id, is_last: false })?;
        Ok(Some(stream))
    }

    fn told(&self, frame: Frame) -> Result<(), Malformed> {
        match frame {
            Frame::Reply { id, is_last } => {
                let taken = self.streams.lock().inboxes.get_mut(&id).and_then(|inbox| inbox.taken.take());
                // Who opened it may have given up.
                let _gone = taken.map(|taken| taken.send(()));
                if is_last {
                    self.deliver(id, Event::End);
                }
            }
            Frame::Reset { id, .. } => drop(self.streams.lock().inboxes.remove(&id)),
            // Its own pings, which there are none of, have numbers like its streams.
            Frame::Ping(id) if id % 2 != self.streams.lock().next % 2 => self.answer(Frame::Ping(id))?,
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
