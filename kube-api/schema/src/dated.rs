//! A stored object with its version.

use std::io::Write;

use bytes::Bytes;
use kube_store::Revision;

use crate::object::metadata_start;
use crate::pieces::{Item, PIECE};

/// What the metadata of an object begins with for a client.
const VERSION: &[u8] = b"\"resourceVersion\":\"";
/// Room for that with a number, a quote and a comma.
const MOST: usize = VERSION.len() + 22;

/// An object as clients read it. The bytes are the stored ones, and shared with a store in this process: the version goes in where they
/// are copied anyway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dated {
    pub stored: Bytes,
    pub revision: Revision,
    /// Where the version goes; 0 if there is no such place.
    at: usize,
}

impl Dated {
    pub fn new(stored: Bytes, revision: Revision) -> Self {
        Self { at: metadata_start(&stored), stored, revision }
    }

    /// In one piece.
    pub fn bytes(&self) -> Bytes {
        self.between(b"", b"")
    }

    /// The bytes in one piece, between a prefix and a suffix.
    pub fn between(&self, before: &[u8], after: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(before.len() + self.length() + after.len());
        out.extend_from_slice(before);
        self.write(&mut out);
        out.extend_from_slice(after);
        out.into()
    }

    /// Whether it is worth sending in pieces.
    pub fn is_large(&self) -> bool {
        self.stored.len() >= PIECE
    }

    /// In pieces, of which the large one is no copy: whoever reads slowly holds none.
    pub fn pieces(self) -> [Bytes; 2] {
        let mut head = Vec::with_capacity(self.at + MOST);
        let tail = self.split(&mut head);
        [head.into(), tail]
    }

    fn write_head(&self, out: &mut Vec<u8>) {
        if self.at > 0 {
            out.extend_from_slice(&self.stored[..self.at]);
            out.extend_from_slice(VERSION);
            // Writing to a Vec does not fail.
            let _ = write!(out, "{}", self.revision);
            out.extend_from_slice(self.version_end());
        }
    }

    fn version_end(&self) -> &'static [u8] {
        if self.stored.get(self.at) == Some(&b'}') { b"\"" } else { b"\"," }
    }
}

impl Item for Dated {
    fn length(&self) -> usize {
        let digits = self.revision.unsigned_abs().checked_ilog10().map_or(1, |log| log as usize + 1);
        let version = VERSION.len() + usize::from(self.revision < 0) + digits + self.version_end().len();
        self.stored.len() + if self.at > 0 { version } else { 0 }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.write_head(out);
        out.extend_from_slice(&self.stored[self.at..]);
    }

    fn split(self, head: &mut Vec<u8>) -> Bytes {
        self.write_head(head);
        self.stored.slice(self.at..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_same_in_every_form() {
        let large = format!(r#""a":"{}""#, "x".repeat(PIECE));
        for (fields, revision) in [("", 0), ("", 9), (r#""name":"a""#, 10), (&large, i64::MAX)] {
            let dated = Dated::new(format!(r#"{{"metadata":{{{fields}}}}}"#).into(), revision);
            let comma = if fields.is_empty() { "" } else { "," };
            let expected = format!(r#"{{"metadata":{{"resourceVersion":"{revision}"{comma}{fields}}}}}"#);
            assert_eq!((dated.length(), dated.bytes()), (expected.len(), expected.clone().into()));
            assert_eq!(dated.pieces().concat(), expected.as_bytes());
        }
        let without = Dated::new("{}".into(), 5);
        assert_eq!((without.length(), without.bytes()), (2, "{}".into()));
    }

    #[test]
    fn a_large_one_is_not_copied() {
        let stored = Bytes::from(format!(r#"{{"metadata":{{}},"a":"{}"}}"#, "x".repeat(PIECE)));
        let [_, tail] = Dated::new(stored.clone(), 1).pieces();
        assert!(tail.len() > PIECE && stored.as_ptr_range().contains(&tail.as_ptr()));
    }
}
