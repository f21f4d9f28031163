//! Fast field lookup in JSON values. Every write does hundreds of lookups, mostly of absent fields.
//! [`Value::pointer`] copies each segment twice, and [`Value::get`] calls into libc for every key comparison.

use std::borrow::Borrow;
use std::cmp::Ordering;

use ref_cast::RefCast;
use serde_json::Value;

/// Faster equivalents of [`Value::get`] and [`Value::pointer`].
pub trait JsonLookupExt {
    /// Returns the value of an object's field, like [`Value::get`].
    fn field(&self, name: &str) -> Option<&Value>;

    /// Returns the value at a JSON pointer such as `/spec/replicas`.
    fn at(&self, pointer: &str) -> Option<&Value>;
}

impl JsonLookupExt for Value {
    fn field(&self, name: &str) -> Option<&Value> {
        self.as_object()?.get(map_key(name))
    }

    fn at(&self, pointer: &str) -> Option<&Value> {
        let Some(mut rest) = pointer.strip_prefix('/') else { return self.pointer(pointer) };
        let mut value = self;
        loop {
            let end = rest.bytes().position(|byte| matches!(byte, b'/' | b'~')).unwrap_or(rest.len());
            let (key, next) = rest.split_at_checked(end)?;
            // A segment with an escape must be copied anyway, so `serde_json` can handle it.
            if next.starts_with('~') {
                return self.pointer(pointer);
            }

            value = match value {
                Self::Array(items) => items.get(key.parse::<usize>().ok()?)?,
                _ => value.field(key)?,
            };
            let Some(next) = next.strip_prefix('/') else { return Some(value) };
            rest = next;
        }
    }
}

/// A JSON object key that orders like `str`, but compares the first byte inline, which decides most comparisons.
#[derive(Debug, PartialEq, Eq, Hash, RefCast)]
#[repr(transparent)]
pub struct JsonMapKey(str);

/// Wraps a string as a [`JsonMapKey`] for fast map lookups.
pub fn map_key(name: &str) -> &JsonMapKey {
    JsonMapKey::ref_cast(name)
}

impl Borrow<JsonMapKey> for String {
    fn borrow(&self) -> &JsonMapKey {
        map_key(self)
    }
}

impl Ord for JsonMapKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.as_bytes().first().cmp(&other.0.as_bytes().first()).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for JsonMapKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Splits a path at the first `separator`. Segments are too short for the standard library's search to pay off.
pub fn split_first_segment(path: &str, separator: u8) -> (&str, &str) {
    if let Some(index) = path.bytes().position(|byte| byte == separator)
        && let Some(first) = path.get(..index)
        && let Some(rest) = path.get(index + 1..)
    {
        return (first, rest);
    }
    (path, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_key_ordering_matches_str() {
        let texts = ["", "\0", "A", "a", "a\0", "aa", "ab", "b", "ü", "üa", "€"];
        for (one, other) in texts.iter().flat_map(|one| texts.map(|other| (one, other))) {
            assert_eq!(map_key(one).cmp(map_key(other)), one.cmp(&other), "{one:?} {other:?}");
        }
    }

    #[test]
    fn json_pointer_lookup_matches_serde_json() {
        let value = serde_json::json!({"a": {"b": [1, {"ü": 2}], "x/y": {"z": 3}, "": 4}});
        let found = ["", "/a", "/a/", "/a/b/0", "/a/b/1/ü", "/a/x~1y/z"];
        for pointer in found.into_iter().chain(["a", "/", "/b/x~1y", "/a/b/2", "/a/b/c", "/a/b/0/c"]) {
            assert_eq!(value.at(pointer), value.pointer(pointer), "{pointer}");
            assert_eq!(value.at(pointer).is_some(), found.contains(&pointer), "{pointer}");
        }
    }
}
