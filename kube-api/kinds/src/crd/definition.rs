//! What a definition says.

use std::cmp::Reverse;

use kube_api_schema::object::text;
use serde_json::Value;

/// A list of a value; empty when there is none.
pub fn items<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    value.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

pub(crate) fn is_true(value: &Value, pointer: &str) -> bool {
    value.pointer(pointer) == Some(&Value::Bool(true))
}

pub fn versions(definition: &Value) -> &[Value] {
    items(definition, "/spec/versions")
}

/// The version that objects are stored in.
pub fn stored_version(definition: &Value) -> Option<&Value> {
    versions(definition).iter().find(|version| is_true(version, "/storage"))
}

/// A condition of the status.
pub fn condition<'v>(definition: &'v Value, ty: &str) -> Option<&'v Value> {
    items(definition, "/status/conditions").iter().find(|condition| condition["type"] == ty)
}

pub fn is_in_condition(definition: &Value, ty: &str) -> bool {
    condition(definition, ty).is_some_and(|condition| text(condition, "/status") == "True")
}

/// The order of versions: stable ones first, then beta and alpha, the newest of each first, and those that are called otherwise last.
pub fn precedence(version: &str) -> (Reverse<(u8, u32, u32)>, String) {
    let parsed = || {
        let rest = version.strip_prefix('v')?;
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (major, stage) = rest.split_at(digits);
        let (rank, minor) = if stage.is_empty() {
            (3, 0)
        } else if let Some(minor) = stage.strip_prefix("beta") {
            (2, minor.parse().ok()?)
        } else {
            (1, stage.strip_prefix("alpha")?.parse().ok()?)
        };
        Some((rank, major.parse().ok()?, minor))
    };
    (Reverse(parsed().unwrap_or_default()), version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_versions_come_first() {
        let mut versions = ["foo1", "v1alpha2", "v1", "v11beta2", "v2", "v10beta3", "v3beta1", "v10", "a"];
        versions.sort_by_key(|version| precedence(version));
        assert_eq!(versions, ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v1alpha2", "a", "foo1"]);
    }
}
