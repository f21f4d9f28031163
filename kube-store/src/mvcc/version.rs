//! One MVCC version of a key.

use std::sync::Arc;

use bytes::Bytes;

use crate::packer::{CompressedValue, CompressionDictionary, ValueCompressor};
use crate::{Compare, CompareTarget, KeyValue, Revision};

/// A key's value and metadata as written at one revision and sub-revision. Version number 0 marks a tombstone.
#[derive(Debug, Clone)]
pub(crate) struct StoredKeyVersion {
    /// The value, compressed if `dictionary` is set.
    value: Bytes,
    dictionary: Option<Arc<CompressionDictionary>>,
    /// The uncompressed length of a compressed value.
    unpacked_len: u32,
    pub(crate) sub: u32,
    pub(crate) revision: Revision,
    pub(crate) lease: i64,
    created: Revision,
    number: i64,
}

impl StoredKeyVersion {
    /// Splits a key-value into its key, which the index holds, and its version.
    pub(crate) fn new(kv: KeyValue, sub: u32) -> (Bytes, Self) {
        let KeyValue { key, value, create_revision: created, mod_revision: revision, version: number, lease } =
            kv;
        (key, Self { value, dictionary: None, unpacked_len: 0, sub, revision, lease, created, number })
    }

    /// Returns the revisions, version and lease without the key and value, which avoids decompression.
    pub(super) fn metadata(&self) -> KeyValue {
        let Self { created: create_revision, revision: mod_revision, number: version, lease, .. } = *self;
        KeyValue { create_revision, mod_revision, version, lease, ..KeyValue::default() }
    }

    pub(super) fn value(&self) -> Bytes {
        match &self.dictionary {
            Some(dictionary) => dictionary.unpack(&self.value, self.unpacked_len),
            None => self.value.clone(),
        }
    }

    pub(crate) fn kv(&self, key: &Bytes) -> KeyValue {
        KeyValue { key: key.clone(), value: self.value(), ..self.metadata() }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.number > 0
    }

    pub(super) fn satisfies(&self, compare: &Compare) -> bool {
        let mut kv = self.metadata();
        if let CompareTarget::Value(_) = compare.target {
            kv.value = self.value();
        }
        compare.holds(Some(&kv))
    }

    pub(crate) fn pack(&mut self, key: &Bytes, packer: &mut ValueCompressor) {
        if self.dictionary.is_none()
            && let Some(CompressedValue { bytes, dictionary, length }) = packer.pack(key, &self.value)
        {
            self.value = bytes;
            self.dictionary = Some(dictionary);
            self.unpacked_len = length;
        }
    }

    /// Returns the version's uncompressed size in bytes, including bookkeeping overhead.
    pub(crate) fn cost(&self, key: &[u8]) -> u64 {
        let value_len = if self.dictionary.is_some() { self.unpacked_len as usize } else { self.value.len() };
        Self::cost_of(key.len() + value_len)
    }

    /// Returns the accounted size of a version whose key and value take `bytes` bytes.
    pub(super) fn cost_of(bytes: usize) -> u64 {
        /// The approximate measured overhead of the index entry, log entry and allocation headers.
        const VERSION_OVERHEAD: usize = 320;
        (bytes + VERSION_OVERHEAD) as u64
    }

    /// Returns the bytes that the value occupies in memory.
    #[cfg(test)]
    pub(super) fn stored_len(&self) -> usize {
        self.value.len()
    }
}
