//! JSON pointers that stand in our own code. Every write follows hundreds, and [`Value::pointer`] copies each step twice.

use serde_json::Value;

/// Following pointers.
pub(crate) trait Reach {
    /// What lies at `/one/other`.
    fn at(&self, pointer: &str) -> Option<&Value>;
}

impl Reach for Value {
    fn at(&self, pointer: &str) -> Option<&Value> {
        let Some(mut rest) = pointer.strip_prefix('/') else { return self.pointer(pointer) };
        let mut value = self;
        loop {
            let (key, next) = step(rest, b'/');
            value = match value {
                _ if key.bytes().any(|byte| byte == b'~') => return self.pointer(pointer),
                Self::Array(items) => items.get(key.parse::<usize>().ok()?),
                _ => value.get(key),
            }?;
            if key.len() == rest.len() {
                return Some(value);
            }
            rest = next;
        }
    }
}

/// The first step of a path and the rest. Steps are too short for the searches of the standard library to pay.
pub(crate) fn step(path: &str, mark: u8) -> (&str, &str) {
    let parted = |at| Some((path.get(..at)?, path.get(at + 1..)?));
    path.bytes().position(|byte| byte == mark).and_then(parted).unwrap_or((path, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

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
