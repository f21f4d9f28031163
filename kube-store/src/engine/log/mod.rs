//! The log-structured storage engine.
//!
//! Each batch is appended as one frame with one synchronous write. An in-memory index locates the latest
//! value of each key, and is rebuilt from the log on open.
//! ```text
//! lock              held while the engine lives
//! kube-store.head   a frame that the log must contain, so that the loss of its newest segments is noticed
//! 00000007.log      a segment: a header, frames; its whole space is written with zeros before it gets its name
//! 00000008.log      the next one
//! kube-store.spare.0  space for a segment on a full disk; see `reserve`
//! ```
//!
//! - **Segment size.** A segment is as large as the log before it, from 1 MiB to 64 MiB, or larger if a batch
//!   needs it (up to 4 GiB). A background thread preallocates the next segment once the active one is half
//!   full, recycling an obsolete file if there is one.
//! - **Opening.** All segments are read once, in parallel, and large ones leave the page cache again. The live
//!   values stay cached until the store loads them ([`Engine::load`]) or writes; see `value_cache`.
//! - **Garbage collection.** The log is at most twice the size of the live data, plus four segments. Moving
//!   live entries at most doubles the bytes written; see `clean`.
//! - **Corruption.** Each frame records how far the log was synced when it was written; `recover` describes
//!   how that is used. After a crash, no frame vouches for the last one: if that is corrupt, it looks like a
//!   torn write and is dropped. A cleanly closed log ends with an empty frame that marks all earlier ones as
//!   synced.

mod append;
mod clean;
mod defragment;
mod disk;
#[cfg(test)]
mod faults;
mod frame;
mod head;
mod index;
mod read_only;
mod recover;
mod reserve;
mod scan;
mod segment_reader;
#[cfg(test)]
mod tests;
mod value_cache;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use bytes::Bytes;
use parking_lot::Mutex;

use self::append::SegmentPreallocation;
use self::clean::{MIN_SCAN_BYTES, SegmentCleaner};
pub(super) use self::disk::MAGIC;
use self::disk::{DirLock, SegmentDir, is_shortage};
use self::frame::FrameMeta;
use self::head::LogHead;
use self::index::KeyIndex;
use self::recover::{RecoveredLog, RecoveryMode, SegmentExtent};
use self::reserve::{DiskReserve, SPARE_BYTES};
use self::segment_reader::FIRST_FRAME_OFFSET;
use self::value_cache::RecoveredValueCache;
use super::{Batch, DiskRoom, Engine, Format, LoadCallback, ScanCallback};

/// The maximum buffer capacity retained between batches, in bytes.
const MAX_RETAINED_BUFFER: usize = 1 << 20;
/// A smaller reserve is a sign of little memory or a small disk, and limits segments to the size of a spare file.
const LARGE_RESERVE_BYTES: u64 = 128 << 20;

/// A log-structured storage engine in a directory, which it locks against other processes.
pub struct LogEngine {
    disk: SegmentDir,
    _lock: DirLock,
    sizes: SegmentSizeLimits,
    index: KeyIndex,
    /// The values read during recovery that the store has not loaded yet.
    value_cache: Mutex<RecoveredValueCache>,
    extents: BTreeMap<u32, SegmentExtent>,
    /// The number of the active segment.
    current: u32,
    file: File,
    /// The metadata of the last frame.
    last_frame: FrameMeta,
    /// The content of the head file.
    head: Option<LogHead>,
    has_head_failed: bool,
    preallocation: Option<SegmentPreallocation>,
    /// An obsolete segment whose file can be recycled.
    retired: Option<u32>,
    reserve: DiskReserve,
    cleaner: Option<SegmentCleaner>,
    /// During defragmentation, segments up to this number are garbage-collected regardless of how much of
    /// them is live.
    defragmenting: Option<u32>,
    moved: Batch,
    buffer: Vec<u8>,
    state: LogWriteHealth,
}

/// The minimum and maximum segment size, in bytes.
#[derive(Debug, Clone, Copy)]
struct SegmentSizeLimits {
    min: u32,
    max: u32,
}

/// The outcome of the engine's last write, which decides whether it accepts more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogWriteHealth {
    /// Nothing has been written since the log was opened.
    Untouched,
    Healthy,
    /// The last write failed for lack of space, memory or descriptors, so the tail of the log must be rewritten.
    Shortage,
    /// A write or sync failed. The state on disk is unknown, and a retry would not reveal it.
    Failed,
}

impl LogEngine {
    /// The prefix of the files in the log's directory that only reserve disk space. They are not part of the data.
    pub const SPARE_FILE_PREFIX: &str = "kube-store.spare.";

    /// Opens or creates the log, and its directory. Blocks.
    ///
    /// # Errors
    /// [`ResourceBusy`](io::ErrorKind::ResourceBusy) if another process holds the lock;
    /// [`InvalidData`](io::ErrorKind::InvalidData) if synced data is corrupt or missing, or the directory holds another
    /// engine's files; otherwise the underlying I/O error.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Format::Log.check(dir)?;
        std::fs::create_dir_all(dir)?;
        let (disk, lock) = SegmentDir::lock(dir)?;
        Self::open_locked(disk, lock, SegmentSizeLimits { min: 1 << 20, max: 64 << 20 })
    }

    /// Reads the log in `dir` as [`open`](Self::open) does, but takes no lock and changes nothing. A log that is being
    /// written may appear corrupt. Blocks.
    ///
    /// # Errors
    /// [`InvalidData`](io::ErrorKind::InvalidData) if synced data is corrupt or missing; otherwise the underlying I/O error.
    pub fn verify(dir: &Path) -> io::Result<()> {
        recover::recover(&SegmentDir::unlocked(dir), RecoveryMode::Verify).map(drop)
    }

    fn open_locked(disk: SegmentDir, lock: DirLock, sizes: SegmentSizeLimits) -> io::Result<Self> {
        let RecoveredLog { index, value_cache, extents, mark } =
            match recover::recover(&disk, RecoveryMode::Open)? {
                Some(recovered) => recovered,
                None => create(&disk, sizes)?,
            };
        let current = extents.last_key_value().map_or(1, |(segment, _)| *segment);
        let file = disk.open_for_write(current)?;
        // The last frame may not have been synced, and everything served from now on must be durable.
        file.sync_all()?;

        let mut engine = Self {
            head: LogHead::read(&disk)?,
            has_head_failed: false,
            disk,
            _lock: lock,
            sizes,
            index,
            value_cache: Mutex::new(value_cache),
            extents,
            current,
            file,
            last_frame: mark,
            preallocation: None,
            retired: None,
            reserve: DiskReserve::default(),
            cleaner: None,
            defragmenting: None,
            moved: Batch::default(),
            buffer: Vec::new(),
            state: LogWriteHealth::Untouched,
        };
        engine.record_active_segment();
        Ok(engine)
    }

    /// Runs a write operation and records its outcome. Any failure other than a shortage is permanent.
    fn run_write<T>(&mut self, work: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<T> {
        *self.value_cache.get_mut() = RecoveredValueCache::default();
        if self.state == LogWriteHealth::Failed {
            return Err(io::Error::other("an earlier write failed"));
        }
        // The engine's state stays `Failed` if the write operation panics.
        let before = std::mem::replace(&mut self.state, LogWriteHealth::Failed);
        let result = if before == LogWriteHealth::Shortage { self.erase_torn_frame() } else { Ok(()) };
        let result = result.and_then(|()| work(self));
        self.state = match &result {
            Ok(_) => LogWriteHealth::Healthy,
            Err(error) if is_shortage(error) => LogWriteHealth::Shortage,
            Err(_) => LogWriteHealth::Failed,
        };
        if self.state == LogWriteHealth::Shortage {
            // Restart garbage collection of the oldest segment, because the entries that it moved were in the
            // frame that failed to be written.
            self.cleaner = None;
        }
        result
    }

    /// Writes `batch` together with the live entries that garbage collection moves for a commit of `bytes` bytes.
    fn write_batch(&mut self, batch: &Batch, bytes: usize) -> io::Result<()> {
        self.reserve.maintain(&self.disk, bytes);

        // On a full disk, a frame must fit in one spare file, so moved entries may get frames of their own.
        let ratio = self.reserve.scan_ratio(|| self.used_bytes());
        let mut budget = MIN_SCAN_BYTES.max(bytes.saturating_mul(ratio));
        let per_frame = self.reserve.max_scan_bytes();
        while budget > per_frame {
            budget -= per_frame;
            self.collect_live_entries(per_frame)?;
            if !self.moved.is_empty() {
                frame::encode(&mut self.buffer, &[&self.moved])?;
                self.append()?;
                self.retire_segments();
            }
        }

        self.collect_live_entries(budget)?;
        frame::encode(&mut self.buffer, &[&self.moved, batch])?;
        self.append()?;
        self.record_active_segment();
        self.retire_segments();
        self.preallocate_next()?;
        if self.buffer.capacity() > MAX_RETAINED_BUFFER {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Returns the total size of all segments, counting only the used part of the active one.
    fn used_bytes(&self) -> u64 {
        let mut bytes = 0;
        for (segment, extent) in &self.extents {
            bytes += u64::from(if *segment == self.current { extent.end } else { extent.capacity });
        }
        bytes
    }
}

/// Creates an empty log with one segment.
fn create(disk: &SegmentDir, sizes: SegmentSizeLimits) -> io::Result<RecoveredLog> {
    disk.check_temp_file()?;
    disk.create(1, sizes.min, None)?;
    let extent = SegmentExtent { capacity: sizes.min, end: FIRST_FRAME_OFFSET as u32 };
    let mark = FrameMeta { sequence: 0, synced: 0, oldest: 1 };
    let index = KeyIndex::default();
    let value_cache = RecoveredValueCache::default();
    Ok(RecoveredLog { index, value_cache, extents: [(1, extent)].into(), mark })
}

impl Engine for LogEngine {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        scan::scan(&self.disk, &self.index, prefix, visit)
    }

    fn load(&self, prefix: &[u8], visit: &mut LoadCallback<'_>) -> io::Result<()> {
        let mut value_cache = std::mem::take(&mut *self.value_cache.lock());
        if value_cache.is_empty() {
            return self.scan(prefix, &mut |key, value| visit(key, Bytes::copy_from_slice(value)));
        }
        let loaded = scan::load(&self.disk, &self.index, &mut value_cache, prefix, visit);
        if !value_cache.is_empty() {
            *self.value_cache.lock() = value_cache;
        }
        loaded
    }

    fn commit(&mut self, batch: &Batch) -> io::Result<()> {
        self.run_write(|log| log.write_batch(batch, batch.bytes()))
    }

    fn can_retry_commit(&self) -> bool {
        self.state == LogWriteHealth::Shortage
    }

    fn defragment(&mut self) -> io::Result<bool> {
        self.defragment_step()
    }

    fn reserve(&mut self, bytes: u64) {
        if bytes == 0 {
            return;
        }
        match DiskReserve::open(&self.disk, bytes, SPARE_BYTES) {
            Ok(reserve) => self.reserve = reserve,
            Err(error) => tracing::warn!(%error, "failed to reserve disk space for the store"),
        }
        if self.reserve.target() < LARGE_RESERVE_BYTES {
            self.sizes.max = SPARE_BYTES;
        }
    }

    fn room(&self) -> DiskRoom {
        self.reserve.room(|| self.extents.values().map(|extent| u64::from(extent.capacity)).sum())
    }

    fn disk_bytes(&self) -> u64 {
        self.used_bytes()
    }

    fn verifies(&self) -> bool {
        true
    }
}

impl Drop for LogEngine {
    /// Records the last frame in the head file, and appends an empty frame that marks all earlier frames as synced.
    fn drop(&mut self) {
        if self.state == LogWriteHealth::Healthy {
            self.record_head();
            if let Err(error) = self.commit(&Batch::default()) {
                tracing::warn!(%error, "failed to close the log cleanly");
            }
        }
        if let Some(preallocation) = self.preallocation.take() {
            // The preallocated segment is no longer needed, so its error is irrelevant.
            let _ = preallocation.finish();
        }
    }
}

impl std::fmt::Debug for LogEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogEngine").field("dir", &self.disk.dir()).finish_non_exhaustive()
    }
}
