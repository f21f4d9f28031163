//! Appends frames to the log and allocates its segments.

use std::fs::File;
use std::io;
use std::thread::JoinHandle;

use super::LogEngine;
use super::disk::{SEGMENT_HEADER_LEN, SegmentDir, is_disk_full, is_shortage};
use super::frame::{self, FRAME_HEADER_LEN, FrameMeta};
use super::index::ValueLocation;
use super::recover::SegmentExtent;

/// A segment that is enlarged to fit a batch is rounded up to a multiple of this size.
const PAGE_SIZE: u32 = 4096;

/// The preallocation of the next segment on a background thread.
#[derive(Debug)]
pub(super) struct SegmentPreallocation {
    capacity: u32,
    thread: JoinHandle<io::Result<File>>,
}

impl SegmentPreallocation {
    fn start(disk: SegmentDir, segment: u32, capacity: u32, retired: Option<u32>) -> io::Result<Self> {
        #[cfg(test)]
        disk.faults.check_free_thread()?;
        let thread = std::thread::Builder::new().name("kube-store-log".into());
        let thread = thread.spawn(move || disk.create(segment, capacity, retired))?;
        Ok(Self { capacity, thread })
    }

    /// Waits until the preallocation thread has finished its file operations.
    #[cfg(test)]
    pub(super) fn wait(&self) {
        while !self.thread.is_finished() {
            std::thread::yield_now();
        }
    }

    /// Joins the preallocation thread and returns the segment's file and capacity.
    pub(super) fn finish(self) -> io::Result<(File, u32)> {
        let file =
            self.thread.join().map_err(|_| io::Error::other("segment preallocation thread panicked"))?;
        file.map(|file| (file, self.capacity))
    }
}

impl LogEngine {
    /// Writes the buffered frame and adds its entries to the index.
    pub(super) fn append(&mut self) -> io::Result<()> {
        let space = frame::padded_len(self.buffer.len() - FRAME_HEADER_LEN);
        if self.free_bytes() < space {
            self.roll_segment(space)?;
        }

        let oldest_live = self.index.oldest_live_segment().unwrap_or(self.current);
        let mark = FrameMeta {
            sequence: self.last_frame.sequence + 1,
            synced: self.last_frame.sequence,
            oldest: oldest_live.max(self.last_frame.oldest),
        };
        let length = self.buffer.len();
        frame::seal(&mut self.buffer, self.current, mark);

        let Some(extent) = self.extents.get_mut(&self.current) else { return Err(missing_segment_error()) };
        self.disk.write(&self.file, &self.buffer, extent.end)?;

        // Nothing in memory changes before the write has succeeded, so that it can be retried.
        let start = extent.end + FRAME_HEADER_LEN as u32;
        extent.end += space as u32;
        self.last_frame = mark;
        for entry in frame::entries(self.buffer.get(FRAME_HEADER_LEN..length).unwrap_or_default()) {
            let location = entry.value.map(|value| ValueLocation {
                segment: self.current,
                offset: start + entry.value_offset as u32,
                length: value.len() as u32,
            });
            self.index.set(entry.key, location);
        }
        Ok(())
    }

    /// Returns the free bytes in the active segment.
    fn free_bytes(&self) -> usize {
        self.extents.get(&self.current).map_or(0, |extent| (extent.capacity - extent.end) as usize)
    }

    /// Switches to the next segment, which must have room for `space` bytes.
    pub(super) fn roll_segment(&mut self, space: usize) -> io::Result<()> {
        let next = self.next_segment_number()?;
        let ready = match self.preallocation.take().map(SegmentPreallocation::finish) {
            // Create the segment here: a smaller one may still fit, or the shortage may have ended since.
            Some(Err(error)) if is_shortage(&error) => None,
            ready => ready.transpose()?,
        };
        let (file, capacity) = match ready {
            Some((file, capacity)) if (capacity - SEGMENT_HEADER_LEN) as usize >= space => (file, capacity),
            _ => self.create_segment(next, space)?,
        };
        self.file = file;
        self.current = next;
        self.extents.insert(next, SegmentExtent { capacity, end: SEGMENT_HEADER_LEN });
        Ok(())
    }

    /// Creates a segment with room for `space` bytes, from the reserve if the disk is short.
    fn create_segment(&mut self, segment: u32, space: usize) -> io::Result<(File, u32)> {
        let size = min_capacity(space);
        if self.reserve.is_short()
            && let Some(created) = self.reuse_spare(segment, size)?
        {
            return Ok(created);
        }

        match self.allocate_segment(segment, space) {
            Err(error) if is_disk_full(&error) => {
                self.reserve.set_free(0);
                self.reserve.merge(&self.disk, size)?;
                self.reuse_spare(segment, size)?.ok_or(error)
            }
            result => result,
        }
    }

    fn reuse_spare(&mut self, segment: u32, size: u32) -> io::Result<Option<(File, u32)>> {
        if self.defragmenting.is_some() {
            self.reserve.wipe(&self.disk)?;
        }
        self.reserve.take(&self.disk, segment, size)
    }

    /// Creates a segment of the usual size with room for `space` bytes, falling back to the minimum size
    /// if the disk is full.
    fn allocate_segment(&self, segment: u32, space: usize) -> io::Result<(File, u32)> {
        let usual = self.next_segment_capacity(space);
        let least = min_capacity(space).max(self.sizes.min);
        let create = |capacity| self.disk.create(segment, capacity, None).map(|file| (file, capacity));
        match create(usual) {
            Err(error) if is_disk_full(&error) && least < usual => create(least),
            result => result,
        }
    }

    /// Zeroes the header of a frame torn by a shortage, because the retry may be written elsewhere.
    pub(super) fn erase_torn_frame(&self) -> io::Result<()> {
        match self.extents.get(&self.current) {
            Some(extent) if self.free_bytes() >= FRAME_HEADER_LEN => {
                self.disk.write(&self.file, &[0; FRAME_HEADER_LEN], extent.end)
            }
            _ => Ok(()),
        }
    }

    /// Starts preallocating the next segment once the active one is half full.
    pub(super) fn preallocate_next(&mut self) -> io::Result<()> {
        let is_half_full =
            self.extents.get(&self.current).is_some_and(|extent| extent.end > extent.capacity / 2);
        if !is_half_full || self.preallocation.is_some() || self.reserve.is_short() {
            return Ok(());
        }

        let next = self.next_segment_number()?;
        let capacity = self.next_segment_capacity(0);
        // A recycled file keeps old values, which defragmentation is to erase.
        let retired = if self.defragmenting.is_none() { self.retired.take() } else { None };
        match SegmentPreallocation::start(self.disk.clone(), next, capacity, retired) {
            Ok(preallocation) => self.preallocation = Some(preallocation),
            // The commit that needs the segment creates it, unless a thread can start before.
            Err(error) => {
                tracing::debug!(%error, "failed to start preallocating the next log segment");
                self.retired = self.retired.or(retired);
            }
        }
        Ok(())
    }

    /// Removes the segments that the last synced frame marks as obsolete, keeping one file for reuse.
    pub(super) fn retire_segments(&mut self) {
        while let Some(first) = self.extents.first_entry()
            && *first.key() < self.last_frame.oldest
        {
            let (segment, extent) = first.remove_entry();
            if self.reserve.keep(&self.disk, segment, extent.capacity) {
                continue;
            }
            if let Some(replaced) = self.retired.replace(segment)
                && let Err(error) = self.disk.remove(replaced)
            {
                tracing::warn!(%error, "failed to remove obsolete log segment");
            }
        }
    }

    fn next_segment_number(&self) -> io::Result<u32> {
        self.current.checked_add(1).ok_or_else(|| io::Error::other("segment numbers are exhausted"))
    }

    /// Returns the next segment's size: the size of the log, within the configured limits, and at least
    /// enough for a frame of `space` bytes.
    fn next_segment_capacity(&self, space: usize) -> u32 {
        let log = if self.defragmenting.is_some() { self.index.bytes() } else { self.used_bytes() };
        let log = u32::try_from(log).unwrap_or(u32::MAX).checked_next_power_of_two();
        let usual = log.unwrap_or(self.sizes.max).clamp(self.sizes.min, self.sizes.max);
        usual.max(min_capacity(space))
    }
}

/// Returns the size of the smallest segment with room for `space` bytes.
fn min_capacity(space: usize) -> u32 {
    // The frame size limit keeps these operations from saturating.
    let needed = u32::try_from(space).unwrap_or(u32::MAX).saturating_add(SEGMENT_HEADER_LEN);
    needed.checked_next_multiple_of(PAGE_SIZE).unwrap_or(u32::MAX)
}

fn missing_segment_error() -> io::Error {
    io::Error::other("active segment not found")
}
