//! An in-memory pipe that passes large byte chunks between two threads.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use tokio_util::sync::CancellationToken;

use super::CHUNK_BYTES;

pub(super) fn pipe(chunks_in_flight: usize) -> (ChunkWriter, ChunkReader) {
    let (full, incoming) = sync_channel(chunks_in_flight);
    let (recycle, empty) = channel();
    (ChunkWriter { full, empty }, ChunkReader { incoming, recycle, chunk: Cursor::default() })
}

/// The write half of the pipe.
pub(super) struct ChunkWriter {
    full: SyncSender<Vec<u8>>,
    empty: Receiver<Vec<u8>>,
}

impl ChunkWriter {
    /// Sends all of `source` through the pipe. Fails with `BrokenPipe` if the reader was dropped.
    pub(super) fn fill_from(self, source: &mut impl Read, cancel: &CancellationToken) -> io::Result<()> {
        loop {
            if cancel.is_cancelled() {
                return Err(io::Error::other("the extraction was cancelled"));
            }
            let mut chunk = self.empty.try_recv().unwrap_or_default();
            chunk.resize(CHUNK_BYTES, 0);
            let mut filled = 0;
            while filled < CHUNK_BYTES {
                match source.read(&mut chunk[filled..])? {
                    0 => break,
                    n => filled += n,
                }
            }
            if filled == 0 {
                return Ok(());
            }
            chunk.truncate(filled);
            self.full.send(chunk).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }
}

/// The read half of the pipe.
pub(super) struct ChunkReader {
    incoming: Receiver<Vec<u8>>,
    recycle: Sender<Vec<u8>>,
    chunk: Cursor<Vec<u8>>,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.position() == self.chunk.get_ref().len() as u64
            && let Ok(next) = self.incoming.recv()
        {
            let _done = self.recycle.send(std::mem::replace(&mut self.chunk, Cursor::new(next)).into_inner());
        }
        self.chunk.read(buffer)
    }
}
