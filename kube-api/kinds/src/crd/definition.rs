//! Accessors for the fields of a CRD in JSON.
#![expect(missing_docs, reason = "internal")]

use std::cmp::Reverse;

use kube_api_schema::object::text;
use serde_json::Value;

/// Returns the array at a JSON pointer; empty if there is none.
pub fn items<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    value.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

pub(crate) fn is_true(value: &Value, pointer: &str) -> bool {
    value.pointer(pointer) == Some(&Value::Bool(true))
}

pub fn versions(crd: &Value) -> &[Value] {
    items(crd, "/spec/versions")
}

/// Returns a CRD's storage version.
pub fn storage_version(crd: &Value) -> Option<&Value> {
    versions(crd).iter().find(|version| is_true(version, "/storage"))
}

/// Returns the status condition of type `ty`.
pub fn condition<'v>(crd: &'v Value, ty: &str) -> Option<&'v Value> {
    items(crd, "/status/conditions").iter().find(|condition| condition["type"] == ty)
}

pub fn is_condition_true(crd: &Value, ty: &str) -> bool {
    condition(crd, ty).is_some_and(|condition| text(condition, "/status") == "True")
}

/// Returns the sort key for Kubernetes version priority: GA, then beta, then alpha, each newest first, and
/// other names last.
pub fn version_priority(version: &str) -> VersionPriority {
    VersionPriority { parsed: Reverse(KubeVersion::parse(version)), name: version.to_owned() }
}

/// A sort key that orders the preferred API version first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VersionPriority {
    parsed: Reverse<Option<KubeVersion>>,
    name: String,
}

/// A version name in Kubernetes' form, such as `v2` or `v1beta3`. The fields are in order of significance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KubeVersion {
    stability: Stability,
    major: u32,
    minor: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stability {
    Alpha,
    Beta,
    Stable,
}

impl KubeVersion {
    fn parse(version: &str) -> Option<Self> {
        let rest = version.strip_prefix('v')?;
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (major, suffix) = rest.split_at(digits);

        let (stability, minor) = if suffix.is_empty() {
            (Stability::Stable, 0)
        } else if let Some(minor) = suffix.strip_prefix("beta") {
            (Stability::Beta, minor.parse().ok()?)
        } else {
            (Stability::Alpha, suffix.strip_prefix("alpha")?.parse().ok()?)
        };
        Some(Self { stability, major: major.parse().ok()?, minor })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_priority_sorts_ga_before_beta_and_alpha() {
        let mut versions = ["foo1", "v1alpha2", "v1", "v11beta2", "v2", "v10beta3", "v3beta1", "v10", "a"];
        versions.sort_by_key(|version| version_priority(version));
        assert_eq!(versions, ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v1alpha2", "a", "foo1"]);
    }
}
