//! A stored object together with its resourceVersion.

use std::io::Write;

use bytes::Bytes;
use kube_store::Revision;

use crate::chunked::{CHUNK_SIZE, ChunkedListItem};
use crate::object::metadata_start;

/// The JSON prefix of the `resourceVersion` field, which is inserted at the start of `metadata`.
const VERSION_PREFIX: &[u8] = b"\"resourceVersion\":\"";
/// The maximum length of the inserted field: the prefix, the number, a quote and a comma.
const MAX_VERSION_FIELD_LEN: usize = VERSION_PREFIX.len() + 22;

/// A stored object's JSON and its revision. The bytes are shared with an in-process store, and
/// `resourceVersion` is spliced in only when they must be copied anyway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedObject {
    pub stored: Bytes,
    pub revision: Revision,
    /// The byte offset at which `resourceVersion` is inserted, or 0 if the object has no `metadata`.
    version_offset: usize,
}

impl VersionedObject {
    pub fn new(stored: Bytes, revision: Revision) -> Self {
        Self { version_offset: metadata_start(&stored), stored, revision }
    }

    /// Returns the object's JSON, including `resourceVersion`, in one buffer.
    pub fn bytes(&self) -> Bytes {
        self.with_affixes(b"", b"")
    }

    /// Returns the object's JSON in one buffer, between a prefix and a suffix.
    pub fn with_affixes(&self, before: &[u8], after: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(before.len() + self.length() + after.len());
        out.extend_from_slice(before);
        self.write(&mut out);
        out.extend_from_slice(after);
        out.into()
    }

    /// Whether the object is large enough to be sent in chunks rather than copied.
    pub fn is_large(&self) -> bool {
        self.stored.len() >= CHUNK_SIZE
    }

    /// Splits the JSON into a small head and a tail that shares the stored bytes, so that a slow client holds
    /// no copy.
    pub fn into_chunks(self) -> [Bytes; 2] {
        let mut head = Vec::with_capacity(self.version_offset + MAX_VERSION_FIELD_LEN);
        let tail = self.split(&mut head);
        [head.into(), tail]
    }

    fn write_head(&self, out: &mut Vec<u8>) {
        if self.version_offset > 0 {
            out.extend_from_slice(&self.stored[..self.version_offset]);
            out.extend_from_slice(VERSION_PREFIX);
            // Writing to a `Vec` cannot fail.
            let _ = write!(out, "{}", self.revision);
            out.extend_from_slice(self.version_end());
        }
    }

    fn version_end(&self) -> &'static [u8] {
        if self.stored.get(self.version_offset) == Some(&b'}') { b"\"" } else { b"\"," }
    }
}

impl ChunkedListItem for VersionedObject {
    fn length(&self) -> usize {
        let digits = self.revision.unsigned_abs().checked_ilog10().map_or(1, |log| log as usize + 1);
        let version =
            VERSION_PREFIX.len() + usize::from(self.revision < 0) + digits + self.version_end().len();
        self.stored.len() + if self.version_offset > 0 { version } else { 0 }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.write_head(out);
        out.extend_from_slice(&self.stored[self.version_offset..]);
    }

    fn split(self, head: &mut Vec<u8>) -> Bytes {
        self.write_head(head);
        self.stored.slice(self.version_offset..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spliced_resource_version_is_identical_in_buffer_and_chunks() {
        let large = format!(r#""a":"{}""#, "x".repeat(CHUNK_SIZE));
        for (fields, revision) in [("", 0), ("", 9), (r#""name":"a""#, 10), (&large, i64::MAX)] {
            let object = VersionedObject::new(format!(r#"{{"metadata":{{{fields}}}}}"#).into(), revision);
            let comma = if fields.is_empty() { "" } else { "," };
            let expected = format!(r#"{{"metadata":{{"resourceVersion":"{revision}"{comma}{fields}}}}}"#);
            assert_eq!((object.length(), object.bytes()), (expected.len(), expected.clone().into()));
            assert_eq!(object.into_chunks().concat(), expected.as_bytes());
        }
        let without = VersionedObject::new("{}".into(), 5);
        assert_eq!((without.length(), without.bytes()), (2, "{}".into()));
    }

    #[test]
    fn large_object_chunks_share_stored_bytes() {
        let stored = Bytes::from(format!(r#"{{"metadata":{{}},"a":"{}"}}"#, "x".repeat(CHUNK_SIZE)));
        let [_, tail] = VersionedObject::new(stored.clone(), 1).into_chunks();
        assert!(tail.len() > CHUNK_SIZE && stored.as_ptr_range().contains(&tail.as_ptr()));
    }
}
