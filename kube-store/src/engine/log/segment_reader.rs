//! Buffered sequential reads of a log segment.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::disk::{SEGMENT_HEADER_LEN, SegmentDir};
use super::frame::{self, FRAME_HEADER_LEN, FrameHeader};

/// The read size: large enough for disk throughput, and small enough to stay in the CPU cache.
pub(super) const READ_CHUNK_BYTES: usize = 512 << 10;
/// The number of bytes that are evicted from the page cache at once.
const EVICTION_BYTES: usize = 4 << 20;
/// The offset of the first frame in a segment.
pub(super) const FIRST_FRAME_OFFSET: usize = SEGMENT_HEADER_LEN as usize;

/// A reader that buffers a sliding window of one segment.
#[derive(Debug)]
pub(super) struct SegmentReader {
    pub(super) segment: u32,
    pub(super) capacity: u32,
    file: File,
    start: usize,
    buffer: Vec<u8>,
    /// The offset before which the file has been evicted from the page cache.
    evicted: usize,
}

impl SegmentReader {
    /// Opens a segment for reading.
    pub(super) fn open(disk: &SegmentDir, segment: u32) -> io::Result<Self> {
        let (file, capacity) = disk.open(segment)?;
        Ok(Self { segment, capacity, file, start: 0, buffer: Vec::new(), evicted: 0 })
    }

    /// Returns `length` bytes at `offset`, or `None` if they extend past the end of the segment.
    pub(super) fn bytes(&mut self, offset: usize, length: usize) -> io::Result<Option<&[u8]>> {
        let end = offset.saturating_add(length);
        if end > self.capacity as usize {
            return Ok(None);
        }
        if offset < self.start || end > self.start + self.buffer.len() {
            self.slide(offset, length.max(READ_CHUNK_BYTES).min(self.capacity as usize - offset))?;
        }
        Ok(self.buffer.get(offset - self.start..end - self.start))
    }

    /// Moves the buffer to cover `len` bytes at `offset`, reusing the bytes that are already buffered.
    fn slide(&mut self, offset: usize, len: usize) -> io::Result<()> {
        let mut buffered = 0;
        if let Some(skipped) = offset.checked_sub(self.start)
            && skipped <= self.buffer.len()
        {
            self.buffer.copy_within(skipped.., 0);
            buffered = len.min(self.buffer.len() - skipped);
        }

        self.start = offset;
        self.buffer.truncate(len);
        // Release the memory after reading an unusually large value.
        self.buffer.shrink_to(len.max(READ_CHUNK_BYTES));
        self.buffer.resize(len, 0);

        let missing = self.buffer.get_mut(buffered..).unwrap_or_default();
        let read = self.file.read_exact_at(missing, (offset + buffered) as u64);
        if read.is_err() {
            self.buffer.clear();
        }
        read
    }

    /// Lets the kernel reuse the cached pages before `offset`. Recovery copies what it needs, and filling fresh
    /// pages with the whole log would take longer than parsing it.
    pub(super) fn evict_before(&mut self, offset: usize) {
        let end = offset - offset % EVICTION_BYTES;
        if end > self.evicted {
            self.evicted = end;
            // The call is only advice, so its failure changes nothing.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(
                &self.file,
                0,
                std::num::NonZero::new(end as u64),
                rustix::fs::Advice::DontNeed,
            );
        }
    }

    /// Returns the frame header at `offset`, if it is plausible and the frame fits in the segment.
    pub(super) fn frame_header(&mut self, offset: usize) -> io::Result<Option<FrameHeader>> {
        let segment = self.segment;
        let bytes = self.bytes(offset, FRAME_HEADER_LEN)?.and_then(|bytes| bytes.first_chunk());
        let Some(head) = bytes.and_then(|bytes| FrameHeader::read(segment, bytes)) else { return Ok(None) };
        let fits = offset + frame::padded_len(head.length) <= self.capacity as usize;
        Ok(if fits { Some(head) } else { None })
    }

    /// Whether the frame at `offset` matches its checksum. Reads in chunks, so memory use does not depend on
    /// the frame's size.
    pub(super) fn verify_frame(&mut self, offset: usize, head: &FrameHeader) -> io::Result<bool> {
        let mut sum = head.header_hasher(self.segment);
        let mut at = offset + FRAME_HEADER_LEN;
        let end = offset + FRAME_HEADER_LEN + head.length;
        while at < end {
            let length = (end - at).min(READ_CHUNK_BYTES);
            match self.bytes(at, length)? {
                Some(bytes) => sum.update(bytes),
                None => return Ok(false),
            }
            at += length;
        }
        Ok(head.matches_checksum(sum))
    }

    /// Returns the encoded entries of the frame at `offset`, or `None` if the checksum does not match.
    pub(super) fn payload(&mut self, offset: usize, head: &FrameHeader) -> io::Result<Option<&[u8]>> {
        let mut sum = head.header_hasher(self.segment);
        let Some(payload) = self.bytes(offset + FRAME_HEADER_LEN, head.length)? else { return Ok(None) };
        sum.update(payload);
        Ok(if head.matches_checksum(sum) { Some(payload) } else { None })
    }
}
