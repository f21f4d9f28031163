//! Defragmentation: moves what is needed into new files, whatever it costs, so that no file keeps a value that was deleted before.
//! A reused file would keep its old bytes behind the last frame, so none is reused meanwhile.

use std::io;

use super::LogEngine;
use super::append::Preparing;
use super::clean::PACE;
use crate::engine::Batch;

/// Most bytes that are looked at between two commits of others.
const STEP: usize = 1 << 20;

impl LogEngine {
    /// Does a part of it; answers whether there is more to do.
    pub(super) fn shrink_more(&mut self) -> io::Result<bool> {
        if self.shrinking.is_none() {
            self.guarded(Self::begin_shrinking)?;
        }
        // What is moved at once is little beside a segment, or much would be left empty at the ends of these.
        let capacity = self.extents.get(&self.current).map_or(0, |extent| extent.capacity as usize);
        self.guarded(|log| log.advance(&Batch::default(), STEP.min(capacity / 16) / PACE))?;
        let oldest = self.extents.keys().next().copied();
        if oldest <= self.shrinking {
            return Ok(true);
        }
        self.shrinking = None;
        if let Some(spare) = self.retired.take() {
            self.disk.remove(spare)?;
        }
        Ok(false)
    }

    /// Goes on in a new file, and marks all before it to be emptied.
    fn begin_shrinking(&mut self) -> io::Result<()> {
        // Discard the preallocated segment, which may be a recycled file. The new one replaces it.
        drop(self.preparing.take().map(Preparing::finish));
        self.shrinking = Some(self.current);
        self.roll(0).inspect_err(|_| self.shrinking = None)
    }
}
