//! The Raft snapshot format: the whole state as a byte stream, for new members and for those too far behind
//! to catch up from the log.
//!
//! | field | encoding |
//! |---|---|
//! | version | 1 byte |
//! | applied state | length, bytes |
//! | each record of the store | length, key, length, value |
//! | trailer | a length of 0, then a checksum of all preceding bytes |
//!
//! Neither the sender nor the receiver buffers the whole stream.

use bytes::{Buf, Bytes, BytesMut};
use crc32fast::Hasher;
use tokio::time::Instant;

use super::codec::{RecordReader, RecordWriter, malformed_record};
use super::record::{AppliedState, decode_applied, encode_applied};
use crate::Result;
use crate::engine::Batch;
use crate::mvcc::{MvccChange, MvccState, StateDump, StateLoader};

const VERSION: u8 = 2;
/// The size of a checksum or a length prefix, in bytes.
const U32_BYTES: usize = 4;

/// Encodes a snapshot chunk by chunk.
#[derive(Debug)]
pub(super) struct SnapshotEncoder {
    dump: Option<StateDump>,
    buffer: BytesMut,
    batch: Batch,
    checksum: Hasher,
}

impl SnapshotEncoder {
    /// Starts a snapshot of the current state. Compacted revisions must not be freed until the last chunk is
    /// encoded.
    pub(super) fn new(state: &MvccState, applied: &AppliedState) -> Self {
        let mut head = RecordWriter::default();
        encode_applied(&mut head, applied);
        let mut source = Self {
            dump: Some(StateDump::new(state)),
            buffer: BytesMut::new(),
            batch: Batch::default(),
            checksum: Hasher::new(),
        };
        source.add(&[VERSION]);
        source.add_field(&head.finish());
        source
    }

    /// Returns the next chunk and whether it is the last. All other chunks have exactly `size` bytes.
    pub(super) fn next_chunk(&mut self, state: &MvccState, size: usize) -> (Bytes, bool) {
        while self.buffer.len() < size
            && let Some(dump) = &mut self.dump
        {
            match dump.next(state) {
                Some(change) => self.add_change(&change),
                None => self.write_trailer(),
            }
        }
        let chunk = self.buffer.split_to(size.min(self.buffer.len())).freeze();
        (chunk, self.dump.is_none() && self.buffer.is_empty())
    }

    fn add_change(&mut self, change: &MvccChange) {
        let mut batch = std::mem::take(&mut self.batch);
        batch.clear();
        change.encode(&mut batch);
        for (key, value) in batch.iter() {
            self.add_field(key);
            self.add_field(value.unwrap_or_default());
        }
        self.batch = batch;
    }

    fn write_trailer(&mut self) {
        self.dump = None;
        self.add_field(&[]);
        let checksum = std::mem::take(&mut self.checksum).finalize();
        self.buffer.extend_from_slice(&checksum.to_be_bytes());
    }

    fn add_field(&mut self, bytes: &[u8]) {
        // The size of every field has already been limited, so it fits in a `u32`.
        self.add(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
        self.add(bytes);
    }

    fn add(&mut self, bytes: &[u8]) {
        self.checksum.update(bytes);
        self.buffer.extend_from_slice(bytes);
    }
}

/// The part of a snapshot that its decoder reads next.
#[derive(Debug, PartialEq, Eq)]
enum NextPart {
    /// The version and the applied state.
    Head,
    /// A record's key, or the empty field that begins the trailer.
    Key,
    /// The value of the record with this key.
    Value(Bytes),
    Checksum,
}

/// Decodes snapshot chunks into a store state.
pub(super) struct SnapshotDecoder {
    /// Received bytes that do not form a complete field yet.
    buffer: BytesMut,
    checksum: Hasher,
    next: NextPart,
    applied: AppliedState,
    loader: StateLoader,
    max_record_bytes: usize,
}

impl SnapshotDecoder {
    /// Creates a decoder that rejects records larger than `max_record_bytes`. Lease TTLs restart at `now`.
    pub(super) fn new(max_record_bytes: usize, now: Instant) -> Self {
        Self {
            buffer: BytesMut::new(),
            checksum: Hasher::new(),
            next: NextPart::Head,
            applied: AppliedState::default(),
            loader: StateLoader::new(now),
            max_record_bytes,
        }
    }

    /// Decodes the next chunk. Fails on invalid data.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Result<()> {
        self.buffer.extend_from_slice(bytes);
        while self.next != NextPart::Checksum {
            if !self.decode_field()? {
                return Ok(());
            }
        }

        // Nothing may follow the checksum.
        if self.buffer.len() > U32_BYTES { Err(malformed_record()) } else { Ok(()) }
    }

    /// Returns the applied state and the store state. Fails if the snapshot is incomplete or its checksum is wrong.
    pub(super) fn finish(mut self) -> Result<(AppliedState, MvccState)> {
        if self.next != NextPart::Checksum || self.buffer.try_get_u32().ok() != Some(self.checksum.finalize())
        {
            return Err(malformed_record());
        }
        Ok((self.applied, self.loader.finish()?))
    }

    /// Decodes one field. Returns `false` if more input is needed.
    fn decode_field(&mut self) -> Result<bool> {
        // The first field follows the version byte.
        let version = if self.next == NextPart::Head { size_of_val(&VERSION) } else { 0 };
        let Some(length) = self.buffer.get(version..).and_then(|rest| rest.first_chunk::<U32_BYTES>()) else {
            return Ok(false);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > self.max_record_bytes {
            return Err(malformed_record());
        }
        let total = version + U32_BYTES + length;
        if self.buffer.len() < total {
            return Ok(false);
        }
        let mut field = self.buffer.split_to(total).freeze();
        self.checksum.update(&field);
        if version > 0 && field.get_u8() != VERSION {
            return Err(malformed_record());
        }
        field.advance(U32_BYTES);
        self.handle_field(field)?;
        Ok(true)
    }

    fn handle_field(&mut self, field: Bytes) -> Result<()> {
        self.next = match &self.next {
            NextPart::Head => {
                let mut r = RecordReader::new(field);
                self.applied = decode_applied(&mut r)?;
                r.end()?;
                NextPart::Key
            }
            NextPart::Key if field.is_empty() => NextPart::Checksum,
            NextPart::Key => NextPart::Value(field),
            NextPart::Value(key) => {
                // Copy the value, so that it does not keep the shared receive buffer alive.
                self.loader.add(MvccChange::decode(key, Bytes::copy_from_slice(&field))?)?;
                NextPart::Key
            }
            NextPart::Checksum => return Err(malformed_record()),
        };
        Ok(())
    }
}

impl std::fmt::Debug for SnapshotDecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotDecoder").field("applied", &self.applied).finish_non_exhaustive()
    }
}
