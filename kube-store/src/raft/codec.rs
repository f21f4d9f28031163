//! The binary encoding of Raft records: fixed-size big-endian integers and length-prefixed byte strings.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Error, Result};

/// Encodes fields into a buffer.
#[derive(Debug, Default)]
pub(super) struct RecordWriter(BytesMut);

impl RecordWriter {
    pub(super) fn u8(&mut self, n: u8) {
        self.0.put_u8(n);
    }

    pub(super) fn u32(&mut self, n: u32) {
        self.0.put_u32(n);
    }

    pub(super) fn u64(&mut self, n: u64) {
        self.0.put_u64(n);
    }

    pub(super) fn i64(&mut self, n: i64) {
        self.0.put_i64(n);
    }

    pub(super) fn bool(&mut self, b: bool) {
        self.0.put_u8(b.into());
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.0.put_slice(bytes);
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.len(bytes.len());
        self.0.put_slice(bytes);
    }

    /// Writes a length prefix. All encoded data has been size-checked earlier, so it fits in a `u32`.
    pub(super) fn len(&mut self, n: usize) {
        self.0.put_u32(u32::try_from(n).unwrap_or(u32::MAX));
    }

    pub(super) fn list<T>(&mut self, items: &[T], mut item_fn: impl FnMut(&mut Self, &T)) {
        self.len(items.len());
        for item in items {
            item_fn(self, item);
        }
    }

    pub(super) fn finish(self) -> Bytes {
        self.0.freeze()
    }

    /// Returns the buffer with its CRC-32 appended.
    pub(super) fn finish_with_checksum(mut self) -> Bytes {
        let sum = crc32fast::hash(&self.0);
        self.u32(sum);
        self.finish()
    }
}

/// Decodes fields from the front of a buffer. Returned byte strings share the buffer.
#[derive(Debug, Clone)]
pub(super) struct RecordReader(Bytes);

impl RecordReader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Verifies and strips the checksum that [`RecordWriter::finish_with_checksum`] appended.
    pub(super) fn verified(bytes: Bytes) -> Result<Self> {
        Self::verified_with_prefix(&[], bytes)
    }

    /// Verifies and strips a checksum that also covers the prefix `before`.
    pub(super) fn verified_with_prefix(before: &[u8], mut bytes: Bytes) -> Result<Self> {
        let at = bytes.len().checked_sub(4).ok_or_else(malformed_record)?;
        let expected = bytes.split_off(at).get_u32();
        let mut sum = crc32fast::Hasher::new();
        sum.update(before);
        sum.update(&bytes);
        if sum.finalize() == expected { Ok(Self(bytes)) } else { Err(malformed_record()) }
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        self.0.try_get_u8().map_err(|_| malformed_record())
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.0.try_get_u32().map_err(|_| malformed_record())
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        self.0.try_get_u64().map_err(|_| malformed_record())
    }

    pub(super) fn i64(&mut self) -> Result<i64> {
        self.0.try_get_i64().map_err(|_| malformed_record())
    }

    pub(super) fn bool(&mut self) -> Result<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(malformed_record()),
        }
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes> {
        let length = self.u32()? as usize;
        if length > self.0.len() {
            return Err(malformed_record());
        }
        Ok(self.0.split_to(length))
    }

    pub(super) fn text(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?.into()).map_err(|_| malformed_record())
    }

    /// Reads a list. The length prefix is untrusted, so nothing is preallocated.
    pub(super) fn list<T>(&mut self, mut item_fn: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let length = self.u32()?;
        let mut items = Vec::new();
        for _ in 0..length {
            items.push(item_fn(self)?);
        }
        Ok(items)
    }

    /// Takes all remaining bytes.
    pub(super) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.0)
    }

    /// Fails if there are trailing bytes.
    pub(super) fn end(&self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(malformed_record()) }
    }
}

/// The error for a corrupt or malformed Raft record.
pub(super) fn malformed_record() -> Error {
    Error::corrupt("malformed Raft record")
}
