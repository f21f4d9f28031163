//! Defragmentation: moves all live entries into new files regardless of cost, so that no file retains a
//! previously deleted value. Files are not recycled meanwhile, because a recycled file keeps its old bytes
//! after the last frame.

use std::io;

use super::LogEngine;
use super::append::SegmentPreallocation;
use super::clean::SCAN_RATIO;
use crate::engine::Batch;

/// The maximum number of bytes that defragmentation scans between two regular commits.
const MAX_STEP_BYTES: usize = 1 << 20;

impl LogEngine {
    /// Runs one step of defragmentation and returns whether there is more to do.
    pub(super) fn defragment_step(&mut self) -> io::Result<bool> {
        if self.defragmenting.is_none() {
            self.run_write(Self::begin_defragmenting)?;
        }
        // Keep each defragmentation step small relative to a segment, or large frames would waste space at
        // the ends of segments.
        let capacity = self.extents.get(&self.current).map_or(0, |extent| extent.capacity as usize);
        self.run_write(|log| {
            log.write_batch(&Batch::default(), MAX_STEP_BYTES.min(capacity / 16) / SCAN_RATIO)
        })?;

        if let Some(oldest) = self.extents.keys().next()
            && self.defragmenting.is_some_and(|last| *oldest <= last)
        {
            return Ok(true);
        }

        // The files that were kept for reuse still hold old values.
        self.defragmenting = None;
        self.run_write(|log| {
            if let Some(retired) = log.retired.take() {
                log.disk.remove(retired)?;
            }
            log.reserve.wipe(&log.disk)
        })?;
        Ok(false)
    }

    /// Starts defragmentation: switches to a new segment and marks all earlier ones for garbage collection.
    fn begin_defragmenting(&mut self) -> io::Result<()> {
        // Discard the preallocated segment, which may be a recycled file that still holds deleted values. A
        // newly created segment replaces it.
        drop(self.preallocation.take().map(SegmentPreallocation::finish));
        self.defragmenting = Some(self.current);
        let rolled = self.roll_segment(0);
        if rolled.is_err() {
            self.defragmenting = None;
        }
        rolled
    }
}
