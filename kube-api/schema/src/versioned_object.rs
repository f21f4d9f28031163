//! A stored object together with its resourceVersion.
//!
//! The stored JSON lacks `resourceVersion`, which is known only after the write commits. It is spliced in
//! without parsing, which relies on the layout that [`crate::object::encode`] writes: compact JSON that starts
//! with `kind`, `apiVersion` and `metadata`, so that the first `"metadata":{` is the object's own.
//!
//! ```text
//! {"kind":"Pod","apiVersion":"v1","metadata":{"name":"a","uid":"1","labels":{}},"spec":{}}
//!                                 ^           ^                    ^
//!                  type_meta_length           metadata_start       version_offset
//! ```
#![expect(missing_docs, reason = "internal")]

use std::fmt::NumBuffer;
use std::num::NonZeroUsize;

use bytes::{Buf, Bytes};
use kube_store::Revision;

use crate::chunked::{CHUNK_SIZE, ChunkedListItem};
use crate::scanner::{JsonScanner, plain_length};

const METADATA_PREFIX: &[u8] = b"\"metadata\":{";
/// The JSON prefix of the `resourceVersion` field, which is inserted into `metadata`.
const VERSION_PREFIX: &[u8] = b"\"resourceVersion\":\"";
/// The length of the longest revision in decimal, which is `i64::MIN`.
const MAX_REVISION_LEN: usize = 20;
/// The maximum length of the inserted field: the prefix, the number, a quote and a comma.
const MAX_VERSION_FIELD_LEN: usize = VERSION_PREFIX.len() + MAX_REVISION_LEN + "\",".len();

/// A stored object's JSON and its revision. The bytes are shared with an in-process store, and
/// `resourceVersion` is spliced in only when they must be copied anyway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedObject {
    pub stored: Bytes,
    pub revision: Revision,
    /// The byte offset at which `resourceVersion` is inserted. An object without `metadata` gets none.
    version_offset: Option<NonZeroUsize>,
}

impl VersionedObject {
    pub fn new(stored: Bytes, revision: Revision) -> Self {
        Self { version_offset: version_offset(&stored), stored, revision }
    }

    /// Returns the object's JSON, including `resourceVersion`, in one buffer.
    pub fn bytes(&self) -> Bytes {
        self.with_affixes(b"", b"")
    }

    /// Returns the object's JSON as a whole response, which ends with a newline.
    pub fn line(&self) -> Bytes {
        self.with_affixes(b"", b"\n")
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
        let mut head = Vec::with_capacity(self.head_length() + MAX_VERSION_FIELD_LEN);
        let tail = self.split(&mut head);
        [head.into(), tail]
    }

    /// Returns the length of the leading `{"kind":"…","apiVersion":"…",` that precedes `metadata`, or 0 if the
    /// object was stored in another form.
    pub fn type_meta_length(&self) -> u16 {
        match after_type_meta(&self.stored) {
            Some(rest) if rest.starts_with(METADATA_PREFIX) => {
                u16::try_from(self.stored.len() - rest.len()).unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Converts the object into a list item that omits `omitted` bytes: its [`Self::type_meta_length`], or 0.
    pub fn into_list_item(mut self, omitted: u16) -> JsonListItem {
        let head_length = self.head_length();
        let omitted = usize::from(omitted).min(head_length);
        self.stored.advance(omitted);
        self.version_offset = NonZeroUsize::new(head_length - omitted);
        JsonListItem { needs_brace: omitted > 0, rest: self }
    }

    /// Returns the number of stored bytes that [`Self::write_head`] copies.
    fn head_length(&self) -> usize {
        self.version_offset.map_or(0, NonZeroUsize::get)
    }

    /// Writes the JSON up to and including the `resourceVersion` field, if the object gets one.
    fn write_head(&self, out: &mut Vec<u8>) {
        let Some(offset) = self.version_offset else { return };
        out.extend_from_slice(&self.stored[..offset.get()]);
        out.extend_from_slice(VERSION_PREFIX);
        out.extend_from_slice(self.revision.format_into(&mut NumBuffer::new()).as_bytes());
        out.extend_from_slice(self.version_suffix(offset));
    }

    /// Returns the closing quote of the `resourceVersion` at `offset`, with a comma if another field follows.
    fn version_suffix(&self, offset: NonZeroUsize) -> &'static [u8] {
        let is_last_field = self.stored.get(offset.get()) == Some(&b'}');
        if is_last_field { b"\"" } else { b"\"," }
    }
}

impl ChunkedListItem for VersionedObject {
    fn length(&self) -> usize {
        let Some(offset) = self.version_offset else { return self.stored.len() };

        let sign = if self.revision < 0 { "-" } else { "" };
        let digits = self.revision.unsigned_abs().checked_ilog10().map_or(1, |log| log as usize + 1);
        self.stored.len() + VERSION_PREFIX.len() + sign.len() + digits + self.version_suffix(offset).len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.write_head(out);
        out.extend_from_slice(&self.stored[self.head_length()..]);
    }

    fn split(self, head: &mut Vec<u8>) -> Bytes {
        self.write_head(head);
        self.stored.slice(self.head_length()..)
    }
}

/// An object in a JSON list, possibly without its `kind` and `apiVersion`.
#[derive(Debug)]
pub struct JsonListItem {
    /// Whether the opening brace was cut off together with those fields.
    needs_brace: bool,
    rest: VersionedObject,
}

impl JsonListItem {
    /// Returns the length of an item, given the object's length and the bytes that the item omits.
    pub fn length_of(object_length: usize, omitted: u16) -> usize {
        // The omitted bytes, if any, include the opening brace, which the item writes again.
        object_length - usize::from(omitted.saturating_sub(1))
    }
}

impl ChunkedListItem for JsonListItem {
    fn length(&self) -> usize {
        usize::from(self.needs_brace) + self.rest.length()
    }

    fn write(&self, out: &mut Vec<u8>) {
        if self.needs_brace {
            out.push(b'{');
        }
        self.rest.write(out);
    }

    fn split(self, head: &mut Vec<u8>) -> Bytes {
        if self.needs_brace {
            head.push(b'{');
        }
        self.rest.split(head)
    }
}

/// Returns the text after a leading `{"kind":"…","apiVersion":"…",`.
#[inline]
fn after_type_meta(object: &[u8]) -> Option<&[u8]> {
    let mut scanner = JsonScanner::new(object);
    scanner.literal(b"{\"kind\":")?;
    scanner.string()?;
    scanner.literal(b",\"apiVersion\":")?;
    scanner.string()?;
    scanner.literal(b",")?;
    Some(scanner.rest())
}

/// Returns the byte offset of the first field in `metadata`, or `None` if there is no `metadata`.
pub(crate) fn metadata_start(object: &[u8]) -> Option<usize> {
    for (index, &byte) in object.iter().enumerate() {
        // The prefix ends with a brace. Braces are rare, so the whole prefix is compared only at those.
        let end = index + 1;
        if byte == b'{' && object[..end].ends_with(METADATA_PREFIX) {
            return Some(end);
        }
    }
    None
}

/// Returns the byte offset at which `resourceVersion` belongs, or `None` if there is no `metadata`.
fn version_offset(object: &[u8]) -> Option<NonZeroUsize> {
    let rest = &object[metadata_start(object)?..];

    // These fields precede `resourceVersion` in upstream's order, and each may be absent.
    let rest = after_field(rest, b"\"name\":\"").unwrap_or(rest);
    let rest = after_field(rest, b"\"generateName\":\"").unwrap_or(rest);
    let rest = after_field(rest, b"\"namespace\":\"").unwrap_or(rest);
    let rest = after_field(rest, b"\"uid\":\"").unwrap_or(rest);
    NonZeroUsize::new(object.len() - rest.len())
}

/// Skips a field with a plain string, and the comma after it.
#[inline]
fn after_field<'j, const N: usize>(json: &'j [u8], prefix: &[u8; N]) -> Option<&'j [u8]> {
    let text = json.strip_prefix(prefix)?;
    text.get(plain_length(text)..)?.strip_prefix(b"\",")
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
    fn list_item_omits_only_leading_kind_and_api_version() {
        for (stored, expected) in [
            (
                r#"{"kind":"A","apiVersion":"v1","metadata":{},"a":1}"#,
                r#"{"metadata":{"resourceVersion":"7"},"a":1}"#,
            ),
            (r#"{"metadata":{},"kind":"A"}"#, r#"{"metadata":{"resourceVersion":"7"},"kind":"A"}"#),
            (r#"{"kind":"A","apiVersion":"v1"}"#, r#"{"kind":"A","apiVersion":"v1"}"#),
        ] {
            let object = VersionedObject::new(stored.into(), 7);
            let length = object.length();
            let omitted = object.type_meta_length();
            let item = object.into_list_item(omitted);
            let mut out = Vec::new();
            item.write(&mut out);
            assert_eq!(out, expected.as_bytes());
            assert_eq!([item.length(), JsonListItem::length_of(length, omitted)], [expected.len(); 2]);
        }
    }

    #[test]
    fn large_object_chunks_share_stored_bytes() {
        let stored = Bytes::from(format!(r#"{{"metadata":{{}},"a":"{}"}}"#, "x".repeat(CHUNK_SIZE)));
        let [_, tail] = VersionedObject::new(stored.clone(), 1).into_chunks();
        assert!(tail.len() > CHUNK_SIZE && stored.as_ptr_range().contains(&tail.as_ptr()));
    }
}
