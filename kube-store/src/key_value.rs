//! Revisions, key-value pairs and key ranges.

use bytes::Bytes;

/// The revision of a committed transaction. An empty store is at 1, and every transaction that changes a key
/// adds 1.
pub type Revision = i64;

/// A key with its value, revisions and version. Cloning copies no bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key, never empty.
    pub key: Bytes,
    /// The value; empty in keys-only responses and for deleted keys.
    pub value: Bytes,
    /// Revision of the put that created the key.
    pub create_revision: Revision,
    /// Revision of the last change.
    pub mod_revision: Revision,
    /// The number of puts since the key was created, starting at 1; 0 in delete events.
    pub version: i64,
    /// ID of the lease that the key is attached to, 0 for none.
    pub lease: i64,
}

impl KeyValue {
    /// Returns the combined size of the key and value, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// A range of keys. Keys are ordered as byte strings.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum KeyRange {
    /// Exactly this key.
    Key(Bytes),
    /// All keys that start with these bytes; empty means all keys.
    Prefix(Bytes),
    /// The half-open range from the first key (inclusive) to the second (exclusive).
    Range(Bytes, Bytes),
    /// All keys greater than or equal to this key.
    From(Bytes),
    /// Every key.
    All,
}

impl KeyRange {
    /// Whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(k) => k == key,
            Self::Prefix(p) => key.starts_with(p),
            Self::Range(start, end) => key >= start.as_ref() && key < end.as_ref(),
            Self::From(start) => key >= start.as_ref(),
            Self::All => true,
        }
    }

    /// The inclusive start of the range.
    pub fn start(&self) -> Bytes {
        match self {
            Self::Key(k) | Self::Prefix(k) | Self::Range(k, _) | Self::From(k) => k.clone(),
            Self::All => Bytes::new(),
        }
    }

    /// The exclusive end of the range; `None` if it is unbounded.
    #[doc(alias = "range_end")]
    pub fn end(&self) -> Option<Bytes> {
        match self {
            Self::Key(k) => Some([k.as_ref(), &[0]].concat().into()),
            Self::Prefix(p) => prefix_end(p),
            Self::Range(_, end) => Some(end.clone()),
            Self::From(_) | Self::All => None,
        }
    }

    /// Returns the size of the range's bounds, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Key(k) | Self::Prefix(k) | Self::From(k) => k.len(),
            Self::Range(a, b) => a.len() + b.len(),
            Self::All => 0,
        }
    }

    /// Whether the range is a single, empty key.
    pub(crate) fn is_empty_key(&self) -> bool {
        matches!(self, Self::Key(k) if k.is_empty())
    }
}

/// Returns the smallest byte string greater than all strings with `prefix`, or `None` if there is none.
fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|b| *b != u8::MAX)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_increments_last_byte() {
        for (prefix, end) in [("a", Some("b")), ("/pods/", Some("/pods0")), ("", None)] {
            assert_eq!(prefix_end(prefix.as_bytes()), end.map(Bytes::from), "{prefix}");
        }
        assert_eq!(prefix_end(&[1, 0xff]), Some(Bytes::from_static(&[2])));
        assert_eq!(prefix_end(&[0xff, 0xff]), None);
    }

    #[test]
    fn key_range_bounds_agree_with_contains() {
        let ranges = [
            KeyRange::Key("b".into()),
            KeyRange::Prefix("b".into()),
            KeyRange::Range("aa".into(), "c".into()),
            KeyRange::From("b".into()),
            KeyRange::All,
        ];
        for range in ranges {
            for key in ["a", "aa", "ab", "b", "b\0", "ba", "c", "ca"] {
                let bounded =
                    key.as_bytes() >= range.start() && range.end().is_none_or(|e| key.as_bytes() < e);
                assert_eq!(range.contains(key.as_bytes()), bounded, "{range:?} {key}");
            }
        }
    }
}
