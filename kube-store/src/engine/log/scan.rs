//! Reads values from the log in key order, which is close to log order.

use std::io;
use std::ops::Range;
use std::sync::mpsc;

use bytes::Bytes;

use super::disk::{SegmentDir, corrupt};
use super::index::{KeyIndex, ValueLocation};
use super::segment_reader::SegmentReader;
use super::value_cache::RecoveredValueCache;
use crate::engine::{LoadCallback, ScanCallback};

/// The number of segments kept open. Values moved by garbage collection lie in other segments than their
/// neighbours.
const MAX_OPEN_SEGMENTS: usize = 4;
/// The bytes of values that the read-ahead thread sends in one chunk.
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum number of entries in a chunk.
const CHUNK_ENTRIES: usize = 8192;
/// Scans use a read-ahead thread if the live data exceeds this many bytes.
const READ_AHEAD_THRESHOLD: u64 = 8 << 20;

/// Visits the entries whose keys start with `prefix`.
pub(super) fn scan(
    disk: &SegmentDir,
    index: &KeyIndex,
    prefix: &[u8],
    visit: &mut ScanCallback<'_>,
) -> io::Result<()> {
    if index.bytes() > READ_AHEAD_THRESHOLD {
        return scan_with_read_ahead(disk, index, prefix, visit);
    }
    let mut values = ValueReader { disk, windows: Vec::new() };
    for (key, location) in index.with_prefix(prefix) {
        visit(key, values.get(location)?)?;
    }
    Ok(())
}

/// Visits the entries whose keys start with `prefix`, taking their values from the recovery cache where possible.
pub(super) fn load(
    disk: &SegmentDir,
    index: &KeyIndex,
    cache: &mut RecoveredValueCache,
    prefix: &[u8],
    visit: &mut LoadCallback<'_>,
) -> io::Result<()> {
    let mut values = ValueReader { disk, windows: Vec::new() };
    for (key, location) in index.with_prefix(prefix) {
        let value = match cache.take(location) {
            Some(value) => value,
            None => Bytes::copy_from_slice(values.get(location)?),
        };
        visit(key, value)?;
    }
    Ok(())
}

/// Reads values by location, keeping readers open for the most recently used segments.
struct ValueReader<'a> {
    disk: &'a SegmentDir,
    windows: Vec<SegmentReader>,
}

impl ValueReader<'_> {
    fn get(&mut self, location: ValueLocation) -> io::Result<&[u8]> {
        match self.windows.iter().position(|window| window.segment == location.segment) {
            Some(0) => {}
            Some(at) => self.windows.swap(0, at),
            None => {
                self.windows.truncate(MAX_OPEN_SEGMENTS - 1);
                self.windows.insert(0, SegmentReader::open(self.disk, location.segment)?);
            }
        }
        let window = self.windows.first_mut();
        let window = window.ok_or_else(|| corrupt("no segment is open".into()))?;
        let value = window.bytes(location.offset as usize, location.length as usize)?;
        value.ok_or_else(|| corrupt("value extends past the end of its segment".into()))
    }
}

/// Consecutive entries sent by the read-ahead thread.
#[derive(Default)]
struct ReadAheadChunk<'a> {
    bytes: Vec<u8>,
    entries: Vec<(&'a [u8], Range<usize>)>,
}

fn scan_with_read_ahead(
    disk: &SegmentDir,
    index: &KeyIndex,
    prefix: &[u8],
    visit: &mut ScanCallback<'_>,
) -> io::Result<()> {
    std::thread::scope(|scope| {
        let (sender, chunks) = mpsc::sync_channel::<io::Result<ReadAheadChunk<'_>>>(1);
        let (recycle, recycled) = mpsc::channel();
        std::thread::Builder::new()
            .spawn_scoped(scope, move || read_ahead(disk, index, prefix, &sender, &recycled))?;

        for chunk in chunks {
            let mut chunk = chunk?;
            for (key, range) in chunk.entries.drain(..) {
                visit(key, chunk.bytes.get(range).unwrap_or_default())?;
            }
            chunk.bytes.clear();
            // Ignore a failure to return the chunk for reuse: the read-ahead thread may have exited.
            let _ = recycle.send(chunk);
        }
        Ok(())
    })
}

/// The read-ahead thread's loop. Ends at the last entry, on an error, or when the receiver is dropped.
fn read_ahead<'a>(
    disk: &SegmentDir,
    index: &'a KeyIndex,
    prefix: &'a [u8],
    sender: &mpsc::SyncSender<io::Result<ReadAheadChunk<'a>>>,
    recycled: &mpsc::Receiver<ReadAheadChunk<'a>>,
) {
    let mut values = ValueReader { disk, windows: Vec::new() };
    let mut chunk = ReadAheadChunk::default();
    for (key, location) in index.with_prefix(prefix) {
        let start = chunk.bytes.len();
        match values.get(location) {
            Ok(value) => chunk.bytes.extend_from_slice(value),
            Err(error) => {
                // Ignore a failure to send the read error: the receiver may have been dropped.
                let _ = sender.send(Err(error));
                return;
            }
        }
        chunk.entries.push((key, start..chunk.bytes.len()));
        if chunk.bytes.len() >= CHUNK_BYTES || chunk.entries.len() >= CHUNK_ENTRIES {
            if sender.send(Ok(chunk)).is_err() {
                return;
            }
            chunk = recycled.try_recv().unwrap_or_default();
        }
    }
    let _ = sender.send(Ok(chunk));
}
