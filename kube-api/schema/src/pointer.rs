//! Finding fields. Every write asks for hundreds, most of which are not there: [`Value::pointer`] copies each step twice, and
//! [`Value::get`] calls the C library for each key that it passes.

use std::borrow::Borrow;
use std::cmp::Ordering;

use ref_cast::RefCast;
use serde_json::Value;

/// Looking into values.
pub trait Reach {
    /// What is in a field, as [`Value::get`] says.
    fn field(&self, name: &str) -> Option<&Value>;

    /// What lies at `/one/other`.
    fn at(&self, pointer: &str) -> Option<&Value>;
}

impl Reach for Value {
    fn field(&self, name: &str) -> Option<&Value> {
        self.as_object()?.get(key(name))
    }

    fn at(&self, pointer: &str) -> Option<&Value> {
        let Some(mut rest) = pointer.strip_prefix('/') else { return self.pointer(pointer) };
        let mut value = self;
        loop {
            let (key, next) = step(rest, b'/');
            value = match value {
                _ if key.bytes().any(|byte| byte == b'~') => return self.pointer(pointer),
                Self::Array(items) => items.get(key.parse::<usize>().ok()?),
                _ => value.field(key),
            }?;
            if key.len() == rest.len() {
                return Some(value);
            }
            rest = next;
        }
    }
}

/// A text in the order of all texts, where the first byte mostly decides.
#[derive(Debug, PartialEq, Eq, Hash, RefCast)]
#[repr(transparent)]
pub struct Key(str);

/// A name as maps find it soonest.
pub fn key(name: &str) -> &Key {
    Key::ref_cast(name)
}

impl Borrow<Key> for String {
    fn borrow(&self) -> &Key {
        key(self)
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.as_bytes().first().cmp(&other.0.as_bytes().first()).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The first step of a path and the rest. Steps are too short for the searches of the standard library to pay.
pub fn step(path: &str, mark: u8) -> (&str, &str) {
    let parted = |at| Some((path.get(..at)?, path.get(at + 1..)?));
    path.bytes().position(|byte| byte == mark).and_then(parted).unwrap_or((path, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_the_order_of_their_texts() {
        let texts = ["", "\0", "A", "a", "a\0", "aa", "ab", "b", "ü", "üa", "€"];
        for (one, other) in texts.iter().flat_map(|one| texts.map(|other| (one, other))) {
            assert_eq!(key(one).cmp(key(other)), one.cmp(&other), "{one:?} {other:?}");
        }
    }

    #[test]
    fn pointers_lead_where_they_always_do() {
        let value = serde_json::json!({"a": {"b": [1, {"ü": 2}], "x/y": {"z": 3}, "": 4}});
        let found = ["", "/a", "/a/", "/a/b/0", "/a/b/1/ü", "/a/x~1y/z"];
        for pointer in found.into_iter().chain(["a", "/", "/b/x~1y", "/a/b/2", "/a/b/c", "/a/b/0/c"]) {
            assert_eq!(value.at(pointer), value.pointer(pointer), "{pointer}");
            assert_eq!(value.at(pointer).is_some(), found.contains(&pointer), "{pointer}");
        }
    }
}
