//! Log recovery on open: replays the segments, finds the end of the log and detects corruption.
//!
//! A crash may leave in-flight frames in any state, but those were never acknowledged. The log therefore ends
//! at the first invalid frame, unless a later frame records it as synced, which means that the disk has lost
//! durable data. Recovery then fails, as it does for a missing or truncated segment, and for a log that ends
//! before the frame in its head file.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc;

use bytes::Bytes;

use super::disk::{SegmentDir, corrupt};
use super::frame::{self, ALIGN, FRAME_HEADER_LEN, FrameMeta};
use super::head::LogHead;
use super::index::{KeyIndex, KeyIndexBuilder, ValueLocation};
use super::segment_reader::{FIRST_FRAME_OFFSET, READ_CHUNK_BYTES, SegmentReader};
use super::value_cache::{HeapPreallocatingCopier, RecoveredValueCache};

/// A segment's capacity and the offset at which its frames end.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentExtent {
    pub(super) capacity: u32,
    pub(super) end: u32,
}

/// The state recovered from a log.
#[derive(Debug)]
pub(super) struct RecoveredLog {
    pub(super) index: KeyIndex,
    /// The values of all keys in the index.
    pub(super) value_cache: RecoveredValueCache,
    pub(super) extents: BTreeMap<u32, SegmentExtent>,
    /// The metadata of the last frame.
    pub(super) mark: FrameMeta,
}

/// The valid, consecutive frames read from one segment.
#[derive(Debug)]
struct ParsedSegment {
    segment: u32,
    extent: SegmentExtent,
    /// The sequence number of the first frame.
    first: Option<u64>,
    last: Option<FrameMeta>,
    /// The keys of all entries, concatenated.
    keys: Vec<u8>,
    entries: Vec<ParsedEntry>,
    copier: HeapPreallocatingCopier,
}

#[derive(Debug)]
struct ParsedEntry {
    /// The length of the entry's part of [`ParsedSegment::keys`].
    key_len: u32,
    /// `None` for a tombstone.
    value: Option<ParsedValue>,
}

#[derive(Debug)]
struct ParsedValue {
    location: ValueLocation,
    bytes: Bytes,
}

/// The number of a new log's segment.
const FIRST_SEGMENT: u32 = 1;
/// The metadata that stands for the last frame of a log without any.
const BEFORE_FIRST_FRAME: FrameMeta = FrameMeta { sequence: 0, synced: 0, oldest: FIRST_SEGMENT };
/// The maximum number of reader threads. Each holds one parsed segment in memory until it is consumed.
const MAX_READERS: usize = 4;
/// The maximum distance by which a valid frame's sequence number can be ahead of the end of the log. More
/// writes than this cannot be in flight at once, so data further ahead is not a frame.
const MAX_SEQUENCE_GAP: u64 = 1 << 20;

/// Whether recovery repairs and loads the log, or only looks for corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecoveryMode {
    Open,
    /// Changes no file.
    Read,
    /// Changes no file, and keeps no entries.
    Verify,
}

/// Recovers the log. Returns `None` if the directory has no segments.
pub(super) fn recover(disk: &SegmentDir, mode: RecoveryMode) -> io::Result<Option<RecoveredLog>> {
    // The head is read first, so that a concurrent writer cannot move it past the segments that are read.
    let head = LogHead::read(disk)?;
    let run = newest_run(&disk.segments()?);
    let Some(start) = run.first().copied() else {
        check_head(head, &run, BEFORE_FIRST_FRAME.sequence)?;
        return Ok(None);
    };

    let mut log = LogRecoveryState {
        index: KeyIndexBuilder::new(),
        value_cache: RecoveredValueCache::default(),
        extents: BTreeMap::new(),
        last: None,
        start,
        mode,
    };
    if let [only] = run.as_slice() {
        log.add(parse_segment(disk, *only)?);
    } else {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        parse_all(disk, &run, processors.min(MAX_READERS), |parsed| log.add(parsed))?;
    }
    log.finish(disk, &run, head).map(Some)
}

/// Parses segments on `readers` threads and passes them to `take` in order.
fn parse_all(
    disk: &SegmentDir,
    run: &[u32],
    readers: usize,
    mut take: impl FnMut(ParsedSegment),
) -> io::Result<()> {
    std::thread::scope(|scope| {
        // Reader `i` parses every `readers`th segment from the `i`th, and waits until each one is taken.
        let mut receivers = Vec::new();
        for first in 0..readers {
            let (sender, receiver) = mpsc::sync_channel(0);
            std::thread::Builder::new().spawn_scoped(scope, move || {
                for segment in run.iter().skip(first).step_by(readers) {
                    // The receiver is dropped once another segment has failed.
                    if sender.send(parse_segment(disk, *segment)).is_err() {
                        return;
                    }
                }
            })?;
            receivers.push(receiver);
        }

        for receiver in receivers.iter().cycle().take(run.len()) {
            let parsed = receiver.recv().map_err(|_| io::Error::other("segment reader thread panicked"))?;
            take(parsed?);
        }
        Ok(())
    })
}

/// Fails if there is a head file, and the log, whose last frame is `last`, ends before the frame that it records.
fn check_head(head: Option<LogHead>, run: &[u32], last: u64) -> io::Result<()> {
    match head {
        Some(head) => head.check(run, last),
        None => Ok(()),
    }
}

/// Returns the newest run of consecutively numbered segments. Segments before a gap in the numbers are left
/// over from an interrupted removal.
fn newest_run(segments: &[u32]) -> Vec<u32> {
    segments.chunk_by(|a, b| b - a == 1).next_back().unwrap_or_default().to_vec()
}

fn parse_segment(disk: &SegmentDir, segment: u32) -> io::Result<ParsedSegment> {
    let mut window = SegmentReader::open(disk, segment)?;
    let extent = SegmentExtent { capacity: window.capacity, end: FIRST_FRAME_OFFSET as u32 };
    let mut parsed = ParsedSegment {
        segment,
        extent,
        first: None,
        last: None,
        keys: Vec::new(),
        entries: Vec::new(),
        copier: HeapPreallocatingCopier::default(),
    };

    let mut at = FIRST_FRAME_OFFSET;
    while let Some(head) = window.frame_header(at)? {
        let Some(payload) = window.payload(at, &head)? else { break };
        if parsed.last.is_some_and(|last| head.mark.sequence != last.sequence + 1) {
            break;
        }

        parsed.add_entries(payload, at + FRAME_HEADER_LEN)?;
        parsed.first.get_or_insert(head.mark.sequence);
        parsed.last = Some(head.mark);
        at += frame::padded_len(head.length);
        parsed.extent.end = at as u32;
        window.evict_before(at);
    }
    Ok(parsed)
}

impl ParsedSegment {
    fn add_entries(&mut self, payload: &[u8], start: usize) -> io::Result<()> {
        let mut consumed = 0;
        for entry in frame::entries(payload) {
            self.keys.extend_from_slice(entry.key);
            let value = entry.value.map(|value| {
                // Offsets fit in a `u32`, because the segment's capacity does.
                let offset = (start + entry.value_offset) as u32;
                let length = value.len() as u32;
                let location = ValueLocation { segment: self.segment, offset, length };
                ParsedValue { location, bytes: self.copier.copy(value) }
            });
            self.entries.push(ParsedEntry { key_len: entry.key.len() as u32, value });
            consumed = entry.value_offset + entry.value.map_or(0, <[u8]>::len);
        }
        if consumed == payload.len() {
            return Ok(());
        }
        Err(corrupt(format!("{:08x}.log has a frame with malformed entries at offset {start}", self.segment)))
    }
}

/// The state of a recovery in progress.
struct LogRecoveryState {
    index: KeyIndexBuilder,
    value_cache: RecoveredValueCache,
    extents: BTreeMap<u32, SegmentExtent>,
    /// The segment and metadata of the last frame.
    last: Option<(u32, FrameMeta)>,
    start: u32,
    mode: RecoveryMode,
}

impl LogRecoveryState {
    /// Returns the sequence number that the next frame must have, if known.
    fn next_sequence(&self) -> Option<u64> {
        match self.last {
            Some((_, mark)) => Some(mark.sequence + 1),
            None if self.start == FIRST_SEGMENT => Some(BEFORE_FIRST_FRAME.sequence + 1),
            // Garbage collection has removed the earlier segments, and with them an unknown number of frames.
            None => None,
        }
    }

    /// Replays a segment if its first frame has the next expected sequence number.
    fn add(&mut self, parsed: ParsedSegment) {
        let is_consecutive = self.next_sequence().is_none_or(|expected| parsed.first == Some(expected));
        let mark = match parsed.last {
            Some(mark) if is_consecutive => mark,
            // The segment counts as empty. `check_tail` decides whether its frames are a sign of corruption.
            _ => {
                let empty = SegmentExtent { end: FIRST_FRAME_OFFSET as u32, ..parsed.extent };
                self.extents.insert(parsed.segment, empty);
                return;
            }
        };
        self.last = Some((parsed.segment, mark));
        self.extents.insert(parsed.segment, parsed.extent);
        if self.mode == RecoveryMode::Verify {
            return;
        }

        let mut keys = parsed.keys.as_slice();
        for ParsedEntry { key_len, value } in parsed.entries {
            let Some(key) = keys.split_off(..key_len as usize) else { return };
            let location = value.as_ref().map(|value| value.location);
            if let Some(old) = self.index.set(key, location) {
                // Drop the overwritten value from the recovery cache immediately, to free its memory.
                self.value_cache.take(old);
            }
            if let Some(value) = value {
                self.value_cache.push(value.location, value.bytes);
            }
        }
    }

    /// Verifies that no synced data is missing, and removes the segments outside the live range.
    fn finish(mut self, disk: &SegmentDir, run: &[u32], head: Option<LogHead>) -> io::Result<RecoveredLog> {
        let (current, mark) = match self.last {
            Some(last) => last,
            // Only a new log can be without frames.
            None if self.start == FIRST_SEGMENT => (FIRST_SEGMENT, BEFORE_FIRST_FRAME),
            None => {
                check_head(head, run, BEFORE_FIRST_FRAME.sequence)?;
                return Err(corrupt(format!("frames of {:08x}.log are missing", self.start)));
            }
        };

        let first = self.extents.iter().find(|(_, extent)| extent.end > FIRST_FRAME_OFFSET as u32);
        if let Some((&first, _)) = first
            && first > mark.oldest
        {
            let missing = mark.oldest;
            return Err(corrupt(format!(
                "the log starts in {first:08x}.log, and {missing:08x}.log is missing"
            )));
        }

        // The verdict on the head waits: a corrupt frame also makes the log end early, and `check_tail` names that
        // cause more precisely. A log that has lost data is left unchanged.
        let reaches_head = check_head(head, run, mark.sequence);
        let repairs = self.mode == RecoveryMode::Open && reaches_head.is_ok();
        for segment in run.iter().copied().filter(|segment| *segment >= current) {
            let from = self.extents.get(&segment).map_or(FIRST_FRAME_OFFSET, |extent| extent.end as usize);
            check_tail(disk, segment, from, mark.sequence + 1, repairs && segment == current)?;
        }
        reaches_head?;

        for segment in disk.segments()? {
            if !repairs || (mark.oldest..=current).contains(&segment) {
                continue;
            }
            // A file without a segment's header is another program's.
            if disk.open(segment).is_ok() {
                disk.remove(segment)?;
            }
            self.extents.remove(&segment);
        }
        disk.sync_dir()?;

        self.value_cache.remove_taken();
        let index = self.index.finish();
        Ok(RecoveredLog { index, value_cache: self.value_cache, extents: self.extents, mark })
    }
}

/// Scans for frames past the end of the log, and fails if one records a missing frame as synced. Other such
/// frames were in flight at the crash; with `wipe`, their headers are zeroed so that they cannot be mistaken
/// for a continuation of new frames.
fn check_tail(disk: &SegmentDir, segment: u32, from: usize, next: u64, wipe: bool) -> io::Result<()> {
    let mut window = SegmentReader::open(disk, segment)?;
    let mut at = from;
    while let Some(found) = find_frame_candidate(&mut window, at, next)? {
        let expected = next..next + MAX_SEQUENCE_GAP;
        let head = match window.frame_header(found)? {
            Some(head) if expected.contains(&head.mark.sequence) && window.verify_frame(found, &head)? => {
                head
            }
            // The candidate was data that happens to look like a sequence number.
            _ => {
                at = found + ALIGN;
                continue;
            }
        };

        if head.mark.synced >= next {
            let sequence = head.mark.sequence;
            let synced = head.mark.synced;
            return Err(corrupt(format!(
                "frame {next} is corrupt or missing: frame {sequence} in {segment:08x}.log at offset {found} records {synced} as synced"
            )));
        }
        if wipe {
            disk.write(&disk.open_for_write(segment)?, &[0; FRAME_HEADER_LEN], found as u32)?;
        }
        at = found + frame::padded_len(head.length);
    }
    Ok(())
}

/// Returns the next offset at which a frame with a sequence number of at least `next` may start.
fn find_frame_candidate(window: &mut SegmentReader, from: usize, next: u64) -> io::Result<Option<usize>> {
    let mut at = from;
    let capacity = window.capacity as usize;
    while at + FRAME_HEADER_LEN <= capacity {
        let length = READ_CHUNK_BYTES.min(capacity - at);
        let Some(bytes) = window.bytes(at, length)? else { return Ok(None) };
        // The sequence number is the second 8-byte word of a frame.
        let (words, _) = bytes.as_chunks::<ALIGN>();
        let mut sequences = words.iter().skip(1).map(|word| u64::from_be_bytes(*word));
        if let Some(word_index) = sequences.position(|n| n >= next && n - next < MAX_SEQUENCE_GAP) {
            return Ok(Some(at + word_index * ALIGN));
        }
        // Overlap the chunks by one word, because the last word may start a frame.
        at += length - ALIGN;
    }
    Ok(None)
}
