//! An in-memory pipe that passes large byte chunks between two threads.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use tokio_util::sync::CancellationToken;

use super::CHUNK_BYTES;

/// Creates a pipe that buffers up to `chunks_in_flight` chunks. The reader sends each chunk's buffer back for
/// reuse, so that a large layer does not allocate for every chunk.
pub(super) fn pipe(chunks_in_flight: usize) -> (ChunkWriter, ChunkReader) {
    let (chunk_sender, chunk_receiver) = sync_channel(chunks_in_flight);
    let (spare_sender, spare_receiver) = channel();

    let writer = ChunkWriter { chunks: chunk_sender, spare_buffers: spare_receiver };
    let reader =
        ChunkReader { chunks: chunk_receiver, spare_buffers: spare_sender, chunk: Cursor::default() };
    (writer, reader)
}

/// The write half of the pipe.
pub(super) struct ChunkWriter {
    chunks: SyncSender<Vec<u8>>,
    spare_buffers: Receiver<Vec<u8>>,
}

impl ChunkWriter {
    /// Sends all of `source` through the pipe. Fails with `BrokenPipe` if the reader was dropped.
    pub(super) fn fill_from(self, source: &mut impl Read, cancel: &CancellationToken) -> io::Result<()> {
        loop {
            if cancel.is_cancelled() {
                return Err(io::Error::other("the extraction was cancelled"));
            }

            let mut chunk = self.spare_buffers.try_recv().unwrap_or_default();
            read_chunk(source, &mut chunk)?;
            if chunk.is_empty() {
                return Ok(());
            }
            self.chunks.send(chunk).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }
}

/// Replaces the content of `chunk` with the next [`CHUNK_BYTES`] of `source`, or fewer at its end.
fn read_chunk(source: &mut impl Read, chunk: &mut Vec<u8>) -> io::Result<()> {
    chunk.resize(CHUNK_BYTES, 0);
    let mut filled = 0;
    while filled < CHUNK_BYTES {
        match source.read(&mut chunk[filled..])? {
            0 => break,
            count => filled += count,
        }
    }
    chunk.truncate(filled);
    Ok(())
}

/// The read half of the pipe.
pub(super) struct ChunkReader {
    chunks: Receiver<Vec<u8>>,
    spare_buffers: Sender<Vec<u8>>,
    /// The chunk that is being read.
    chunk: Cursor<Vec<u8>>,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // Once the writer is gone, the exhausted chunk stays and reads as the end of the stream.
        let is_exhausted = self.chunk.position() == self.chunk.get_ref().len() as u64;
        if is_exhausted && let Ok(next) = self.chunks.recv() {
            let exhausted = std::mem::replace(&mut self.chunk, Cursor::new(next));
            // A writer that has finished needs no more buffers.
            let _ = self.spare_buffers.send(exhausted.into_inner());
        }
        self.chunk.read(buffer)
    }
}
