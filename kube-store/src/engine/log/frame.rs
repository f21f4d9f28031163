//! The on-disk format of a frame, which holds one checksummed batch of the log.
//!
//! | bytes | field |
//! |---|---|
//! | 4 | length of the entries |
//! | 4 | CRC-32 of the segment number, all other fields and the entries |
//! | 8 | sequence number: the previous frame's plus one |
//! | 4 | sequence number minus the last one known to be synced when this frame was written |
//! | 4 | segment number minus that of the oldest live segment |
//! | … | entries: key length, value length (4 bytes each; all ones marks a tombstone), key, value |
//!
//! Integers are big-endian, and frames are zero-padded to a multiple of 8 bytes. The checksum covers the
//! segment number, so stale data in a recycled file is never a valid frame.

use std::io;

use bytes::BufMut;

use crate::engine::Batch;

/// The size of a frame header, in bytes.
pub(super) const FRAME_HEADER_LEN: usize = 24;
/// Frames start at multiples of this many bytes.
pub(super) const ALIGN: usize = 8;
/// The size of an entry's two length fields, in bytes.
pub(super) const ENTRY_HEADER_LEN: usize = 8;
/// The value length that marks a deleted key.
const TOMBSTONE: u32 = u32::MAX;
/// The maximum frame size, limited by the 32-bit offsets within a segment.
const MAX_FRAME_LEN: usize = u32::MAX as usize - (1 << 20);

/// A frame's sequence number, with the last synced frame and the oldest live segment at the time it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameMeta {
    pub(super) sequence: u64,
    /// All frames up to this sequence number were synced when the frame was written.
    pub(super) synced: u64,
    /// The oldest live segment. All earlier segments are obsolete.
    pub(super) oldest: u32,
}

/// A decoded frame header whose checksum has not been verified yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct FrameHeader {
    pub(super) mark: FrameMeta,
    /// The total length of the frame's entries, in bytes.
    pub(super) length: usize,
    checksum: u32,
}

/// A put or delete within a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FrameEntry<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: Option<&'a [u8]>,
    /// The value's offset from the start of the frame's entries.
    pub(super) value_offset: usize,
}

/// The lengths of an entry's key and value.
pub(super) struct EntryLengths {
    pub(super) key: usize,
    /// `None` for a tombstone.
    pub(super) value: Option<usize>,
}

/// Encodes the entries of all `parts` into `buffer`, after zeroed space for the header.
pub(super) fn encode(buffer: &mut Vec<u8>, parts: &[&Batch]) -> io::Result<()> {
    buffer.clear();
    buffer.resize(FRAME_HEADER_LEN, 0);
    for (key, value) in parts.iter().flat_map(|part| part.iter()) {
        buffer.extend_from_slice(&checked_len(key)?.to_be_bytes());
        buffer.extend_from_slice(&value.map_or(Ok(TOMBSTONE), checked_len)?.to_be_bytes());
        buffer.extend_from_slice(key);
        buffer.extend_from_slice(value.unwrap_or_default());
    }
    if buffer.len() > MAX_FRAME_LEN {
        return Err(too_large());
    }
    Ok(())
}

fn checked_len(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).ok().filter(|n| *n != TOMBSTONE).ok_or_else(too_large)
}

fn too_large() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "batch exceeds the 4 GiB limit")
}

/// Returns the padded size of a frame with `length` bytes of entries.
pub(super) fn padded_len(length: usize) -> usize {
    (FRAME_HEADER_LEN + length).next_multiple_of(ALIGN)
}

/// Fills in the header of a frame from [`encode`], and pads the frame.
pub(super) fn seal(buffer: &mut Vec<u8>, segment: u32, mark: FrameMeta) {
    let length = u32::try_from(buffer.len() - FRAME_HEADER_LEN).unwrap_or(u32::MAX);
    let Some((head, entries)) = buffer.split_first_chunk_mut::<FRAME_HEADER_LEN>() else { return };

    let meta = mark.encode(segment);
    let mut sum = header_hasher(segment, length, &meta);
    sum.update(entries);

    let mut rest = head.as_mut_slice();
    rest.put_u32(length);
    rest.put_u32(sum.finalize());
    rest.put_slice(&meta);
    buffer.resize(buffer.len().next_multiple_of(ALIGN), 0);
}

impl FrameMeta {
    /// The size of the header fields that follow the length and the checksum.
    const LEN: usize = FRAME_HEADER_LEN - 2 * size_of::<u32>();

    fn encode(self, segment: u32) -> [u8; Self::LEN] {
        let unsynced = u32::try_from(self.sequence - self.synced).unwrap_or(u32::MAX);
        let mut fields = [0; Self::LEN];
        let mut rest = fields.as_mut_slice();
        rest.put_u64(self.sequence);
        rest.put_u32(unsynced);
        rest.put_u32(segment - self.oldest);
        fields
    }
}

/// Returns a hasher that has consumed everything that a frame's checksum covers, except for the entries.
fn header_hasher(segment: u32, length: u32, meta: &[u8; FrameMeta::LEN]) -> crc32fast::Hasher {
    // The segment number is as long as the checksum, which is left out.
    let mut covered = [0; FRAME_HEADER_LEN];
    let mut rest = covered.as_mut_slice();
    rest.put_u32(segment);
    rest.put_u32(length);
    rest.put_slice(meta);

    let mut sum = crc32fast::Hasher::new();
    sum.update(&covered);
    sum
}

impl FrameHeader {
    /// Decodes a frame header in `segment`. Returns `None` if its fields are inconsistent.
    pub(super) fn read(segment: u32, bytes: &[u8; FRAME_HEADER_LEN]) -> Option<Self> {
        let mut rest = bytes.as_slice();
        let length = read_u32(&mut rest)?;
        let sum = read_u32(&mut rest)?;
        let sequence = read_u64(&mut rest)?;
        let unsynced = read_u32(&mut rest)?;
        let behind = read_u32(&mut rest)?;

        // No frame is synced before it is written. This also rejects the zeros after the last frame.
        if unsynced == 0 {
            return None;
        }
        let synced = sequence.checked_sub(unsynced.into())?;
        let mark = FrameMeta { sequence, synced, oldest: segment.checked_sub(behind)? };
        Some(Self { mark, length: length as usize, checksum: sum })
    }

    /// Returns a hasher primed with the header fields, ready for the entries.
    pub(super) fn header_hasher(&self, segment: u32) -> crc32fast::Hasher {
        header_hasher(segment, u32::try_from(self.length).unwrap_or(u32::MAX), &self.mark.encode(segment))
    }

    /// Whether `sum` matches the checksum in the header.
    pub(super) fn matches_checksum(&self, sum: crc32fast::Hasher) -> bool {
        sum.finalize() == self.checksum
    }
}

/// Iterates over a frame's entries. Stops early at malformed data, which a valid checksum rules out.
pub(super) fn entries(payload: &[u8]) -> impl Iterator<Item = FrameEntry<'_>> {
    let mut rest = payload;
    std::iter::from_fn(move || {
        let lengths = read_lengths(&mut rest)?;
        let key = rest.split_off(..lengths.key)?;
        let value_offset = payload.len() - rest.len();
        let value = match lengths.value {
            Some(length) => Some(rest.split_off(..length)?),
            None => None,
        };
        Some(FrameEntry { key, value, value_offset })
    })
}

/// Decodes the key and value lengths at the start of an entry.
pub(super) fn read_lengths(bytes: &mut &[u8]) -> Option<EntryLengths> {
    let key = read_u32(bytes)? as usize;
    let value = match read_u32(bytes)? {
        TOMBSTONE => None,
        length => Some(length as usize),
    };
    Some(EntryLengths { key, value })
}

fn read_u32(bytes: &mut &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_be_bytes(*number))
}

fn read_u64(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_be_bytes(*number))
}
