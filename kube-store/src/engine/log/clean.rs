//! Garbage collection: moves live entries out of the oldest segment so that its file can be removed.
//!
//! Segments are removed oldest first, so a tombstone never disappears before the value that it deletes. The
//! oldest segment is cleaned when less than half of the log is live. One pass over the log moves at most as
//! much as was written since the previous pass, so write amplification averages at most 2. A segment without
//! live entries is removed without cleaning.

use std::io;

use super::LogEngine;
use super::disk::{SegmentDir, corrupt, is_shortage};
use super::frame::{self, ENTRY_HEADER_LEN, FRAME_HEADER_LEN};
use super::index::{KeyIndex, ValueLocation};
use super::segment_reader::{FIRST_FRAME_OFFSET, SegmentReader};
use crate::engine::Batch;

/// The minimum number of bytes of the oldest segment that one commit scans.
pub(super) const MIN_SCAN_BYTES: usize = 64 << 10;
/// The bytes of old segments that garbage collection scans per byte committed. Must exceed 2, or garbage
/// would accumulate faster than it is collected.
pub(super) const SCAN_RATIO: usize = 4;

/// A garbage collection cursor over one segment.
#[derive(Debug)]
pub(super) struct SegmentCleaner {
    window: SegmentReader,
    offset: usize,
    /// The offset at which the current frame's entries end.
    entries_end: usize,
    /// The offset at which the next frame starts, after the current one's padding.
    next_frame: usize,
    end: usize,
    key: Vec<u8>,
}

impl LogEngine {
    /// Copies live entries from the oldest segment to `self.moved`, scanning about `budget` bytes.
    pub(super) fn collect_live_entries(&mut self, budget: usize) -> io::Result<()> {
        self.moved.clear();
        let oldest = self.index.oldest_live_segment().unwrap_or(self.current);
        if self.cleaner.as_ref().is_some_and(|cleaner| cleaner.window.segment != oldest) {
            self.cleaner = None;
        }

        // The active segment is never cleaned. A segment that was begun is finished, needed or not.
        if oldest == self.current {
            return Ok(());
        }
        let is_defragmenting = self.defragmenting.is_some_and(|last| oldest <= last);
        if self.cleaner.is_none() && !is_defragmenting && !self.needs_cleaning() {
            return Ok(());
        }

        let mut cleaner = match self.cleaner.take() {
            Some(cleaner) => cleaner,
            None => {
                let end = self.extents.get(&oldest).map_or(FIRST_FRAME_OFFSET, |extent| extent.end as usize);
                match SegmentCleaner::open(&self.disk, oldest, end) {
                    // Garbage can wait for a descriptor, whereas the commit needs none.
                    Err(error) if is_shortage(&error) => return Ok(()),
                    opened => opened?,
                }
            }
        };
        cleaner.step(&self.index, &mut self.moved, budget)?;
        self.cleaner = Some(cleaner);
        Ok(())
    }

    /// Whether less than half of the log is live, ignoring garbage of up to two segments, or the reserve is running out.
    fn needs_cleaning(&self) -> bool {
        let capacity = self.extents.get(&self.current).map_or(0, |extent| extent.capacity);
        self.reserve.needs_cleaning(|| self.garbage_bytes())
            || self.used_bytes() > 2 * self.index.bytes() + 2 * u64::from(capacity)
    }

    /// Returns the size of everything in the log's frames but the live entries.
    fn garbage_bytes(&self) -> u64 {
        let written: u64 = self.extents.values().map(|extent| u64::from(extent.end)).sum();
        written.saturating_sub(self.index.bytes())
    }
}

impl SegmentCleaner {
    fn open(disk: &SegmentDir, segment: u32, end: usize) -> io::Result<Self> {
        let window = SegmentReader::open(disk, segment)?;
        Ok(Self {
            window,
            offset: FIRST_FRAME_OFFSET,
            entries_end: FIRST_FRAME_OFFSET,
            next_frame: FIRST_FRAME_OFFSET,
            end,
            key: Vec::new(),
        })
    }

    fn step(&mut self, index: &KeyIndex, moved: &mut Batch, budget: usize) -> io::Result<()> {
        let until = self.offset.saturating_add(budget).min(self.end);
        while self.offset < until {
            if self.offset == self.entries_end {
                self.offset = self.next_frame;
                self.enter_frame()?;
            } else {
                self.next_entry(index, moved)?;
            }
        }
        Ok(())
    }

    /// Advances to the entries of the frame at the cursor and verifies its checksum, because copying would give
    /// corrupt data a new, valid checksum.
    fn enter_frame(&mut self) -> io::Result<()> {
        if self.offset == self.end {
            return Ok(());
        }
        let Some(head) = self.window.frame_header(self.offset)? else { return Err(self.corruption_error()) };
        if !self.window.verify_frame(self.offset, &head)? {
            return Err(self.corruption_error());
        }

        self.next_frame = self.offset + frame::padded_len(head.length);
        self.offset += FRAME_HEADER_LEN;
        self.entries_end = self.offset + head.length;
        Ok(())
    }

    /// Advances past one entry, and copies it to `moved` if it is the latest value of its key.
    fn next_entry(&mut self, index: &KeyIndex, moved: &mut Batch) -> io::Result<()> {
        let header = self.window.bytes(self.offset, ENTRY_HEADER_LEN)?;
        let Some(lengths) = header.and_then(|mut bytes| frame::read_lengths(&mut bytes)) else {
            return Err(self.corruption_error());
        };

        // The key is copied, because reading the value may move the window.
        let key_start = self.offset + ENTRY_HEADER_LEN;
        self.key.clear();
        self.key.extend_from_slice(self.window.bytes(key_start, lengths.key)?.unwrap_or_default());

        let start = key_start + lengths.key;
        let length = lengths.value.unwrap_or(0);
        let location =
            ValueLocation { segment: self.window.segment, offset: start as u32, length: length as u32 };
        if lengths.value.is_some() && index.is_at(&self.key, location) {
            match self.window.bytes(start, length)? {
                Some(value) => moved.put(&self.key, |buffer| buffer.extend_from_slice(value)),
                None => return Err(self.corruption_error()),
            }
        }
        self.offset = start + length;
        Ok(())
    }

    fn corruption_error(&self) -> io::Error {
        corrupt(format!("{:08x}.log is corrupt at offset {}", self.window.segment, self.offset))
    }
}
