//! Bytes from one thread to another, in large pieces.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use super::CHUNK;

/// Pieces on their way: enough that a run of small files does not stop the other thread.
const DEPTH: usize = 16;

pub(super) fn pipe() -> (Sink, Source) {
    let ((full, arriving), (used, empty)) = (sync_channel(DEPTH), channel());
    (Sink { full, empty }, Source { arriving, used, piece: Cursor::default() })
}

/// The writing end.
pub(super) struct Sink {
    full: SyncSender<Vec<u8>>,
    empty: Receiver<Vec<u8>>,
}

impl Sink {
    /// Sends all of `source`; `BrokenPipe` when the other end is gone.
    pub(super) fn fill_from(self, source: &mut impl Read) -> io::Result<()> {
        loop {
            let mut piece = self.empty.try_recv().unwrap_or_default();
            piece.resize(CHUNK, 0);
            let mut filled = 0;
            while filled < CHUNK {
                match source.read(&mut piece[filled..])? {
                    0 => break,
                    n => filled += n,
                }
            }
            if filled == 0 {
                return Ok(());
            }
            piece.truncate(filled);
            self.full.send(piece).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }
}

/// The reading end.
pub(super) struct Source {
    arriving: Receiver<Vec<u8>>,
    used: Sender<Vec<u8>>,
    piece: Cursor<Vec<u8>>,
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.position() == self.piece.get_ref().len() as u64
            && let Ok(next) = self.arriving.recv()
        {
            let _done = self.used.send(std::mem::replace(&mut self.piece, Cursor::new(next)).into_inner());
        }
        self.piece.read(buffer)
    }
}
