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
    /// The offsets at which the current frame's entries end and the next frame starts.
    frame: (usize, usize),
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
        if oldest == self.current
            || (self.cleaner.is_none() && !self.needs_cleaning() && Some(oldest) > self.defragmenting)
        {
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
            frame: (FIRST_FRAME_OFFSET, FIRST_FRAME_OFFSET),
            end,
            key: Vec::new(),
        })
    }

    fn step(&mut self, index: &KeyIndex, moved: &mut Batch, budget: usize) -> io::Result<()> {
        let until = self.offset.saturating_add(budget).min(self.end);
        while self.offset < until {
            if self.offset == self.frame.0 {
                self.offset = self.frame.1;
                self.next_frame()?;
            } else {
                self.next_entry(index, moved)?;
            }
        }
        Ok(())
    }

    /// Advances to the next frame and verifies its checksum, because copying would give corrupt data a new,
    /// valid checksum.
    fn next_frame(&mut self) -> io::Result<()> {
        if self.offset == self.end {
            return Ok(());
        }
        let head = self.window.frame_header(self.offset)?;
        match head {
            Some(head) if self.window.verify_frame(self.offset, &head)? => {
                let start = self.offset + FRAME_HEADER_LEN;
                self.frame = (start + head.length, self.offset + frame::padded_len(head.length));
                self.offset = start;
                Ok(())
            }
            _ => Err(self.corruption_error()),
        }
    }

    fn next_entry(&mut self, index: &KeyIndex, moved: &mut Batch) -> io::Result<()> {
        let lengths = self
            .window
            .bytes(self.offset, ENTRY_HEADER_LEN)?
            .and_then(|mut bytes| frame::read_lengths(&mut bytes));
        let (key, value) = lengths.ok_or_else(|| self.corruption_error())?;
        self.key.clear();
        self.key
            .extend_from_slice(self.window.bytes(self.offset + ENTRY_HEADER_LEN, key)?.unwrap_or_default());
        let start = self.offset + ENTRY_HEADER_LEN + key;
        let length = value.unwrap_or(0);
        let location =
            ValueLocation { segment: self.window.segment, offset: start as u32, length: length as u32 };
        if value.is_some() && index.is_at(&self.key, location) {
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
