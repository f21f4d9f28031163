//! The head file, which records a frame that the log is known to contain.
//!
//! A log without its newest segments is a valid shorter log, so only a record outside the segments reveals that
//! loss. The record is a lower bound: it is written after the first frame of each segment and when the log is
//! closed, because writing it for every frame would take a second sync per commit. It therefore stays true if a
//! release that does not know it appends to the log.
//!
//! The file is overwritten in place, which needs no free space. A missing or torn file proves nothing, and is
//! written again.

use std::fs::File;
use std::io::{self, Read};

use super::LogEngine;
use super::disk::{MAGIC, SegmentDir, corrupt};

pub(super) const HEAD_FILE_NAME: &str = "kube-store.head";
/// The length of the magic, the segment number, the sequence number and their CRC-32.
const HEAD_LEN: usize = 32;

/// The position of a synced frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogHead {
    pub(super) segment: u32,
    pub(super) sequence: u64,
}

impl LogHead {
    pub(super) fn read(disk: &SegmentDir) -> io::Result<Option<Self>> {
        let mut bytes = [0; HEAD_LEN];
        let read =
            File::open(disk.dir().join(HEAD_FILE_NAME)).and_then(|mut file| file.read_exact(&mut bytes));
        match read {
            Ok(()) => Ok(Self::decode(&bytes)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Fails if a log of these `segments`, whose last frame is `last`, ends before this head.
    pub(super) fn check(self, segments: &[u32], last: u64) -> io::Result<()> {
        let Self { segment, sequence } = self;
        if last >= sequence {
            return Ok(());
        }

        let fault = if segments.contains(&segment) { "has lost its end" } else { "is missing" };
        Err(corrupt(format!(
            "{segment:08x}.log {fault}: the log ends at frame {last}, and {HEAD_FILE_NAME} records frame {sequence}"
        )))
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes =
            [MAGIC.as_slice(), &self.segment.to_be_bytes(), &self.sequence.to_be_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (segment, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let sequence = u64::from_be_bytes(*rest.first_chunk()?);
        let head = Self { segment: u32::from_be_bytes(*segment), sequence };
        // Encoding it again verifies the checksum.
        if head.encode() == bytes { Some(head) } else { None }
    }
}

impl LogEngine {
    /// Records the last frame in the head file, unless that already names the active segment.
    pub(super) fn record_active_segment(&mut self) {
        if self.last_frame.sequence > 0 && self.head.is_none_or(|head| head.segment != self.current) {
            self.record_head();
        }
    }

    /// Records the last frame in the head file. That frame is already durable, so a failure does not fail the
    /// commit: the next one tries again.
    pub(super) fn record_head(&mut self) {
        let head = LogHead { segment: self.current, sequence: self.last_frame.sequence };
        let written = self.disk.overwrite(HEAD_FILE_NAME, &head.encode());
        match &written {
            Ok(()) => self.head = Some(head),
            Err(_) if self.has_head_failed => {}
            Err(error) => tracing::warn!(%error, "failed to write {HEAD_FILE_NAME}"),
        }
        self.has_head_failed = written.is_err();
    }
}
