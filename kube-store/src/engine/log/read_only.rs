//! Reads a log that another process may have open.

use std::io;
use std::path::Path;

use super::disk::SegmentDir;
use super::index::KeyIndex;
use super::recover::{RecoveryMode, recover};
use super::{LogEngine, scan};
use crate::engine::{Batch, Engine, ScanCallback};

/// The entries that a log had when it was read. Its writer may recycle a segment meanwhile, so this engine does not
/// claim to [verify](Engine::verifies) them.
#[derive(Debug)]
struct ReadOnlyLog {
    disk: SegmentDir,
    index: KeyIndex,
}

impl LogEngine {
    /// Opens the log in `dir` for reading. Takes no lock and changes nothing. A log that is being written may
    /// appear corrupt. Blocks.
    ///
    /// # Errors
    /// [`NotFound`](io::ErrorKind::NotFound) if there is no log; otherwise like [`verify`](Self::verify).
    pub fn open_read_only(dir: &Path) -> io::Result<impl Engine + use<>> {
        let disk = SegmentDir::unlocked(dir);
        let recovered = recover(&disk, RecoveryMode::Read)?.ok_or(io::ErrorKind::NotFound)?;
        Ok(ReadOnlyLog { disk, index: recovered.index })
    }
}

impl Engine for ReadOnlyLog {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        scan::scan(&self.disk, &self.index, prefix, visit)
    }

    fn commit(&mut self, _: &Batch) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn disk_bytes(&self) -> u64 {
        self.index.bytes()
    }
}
