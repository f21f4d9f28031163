//! Matches objects against partial manifests.

use std::collections::BTreeSet;

use kube_api::kinds::Kinds;
use kube_api_values::json::items;
use serde_json::Value;

use super::error::InvalidScenario;
use crate::testing::Change;
use crate::testing::explore::aliases::denotes;
use crate::testing::report::mismatch;

/// Whether `object` has every field of `pattern`. Each item of a list must match some item, in any order. An
/// empty list matches only an empty or missing one, and `null` only a missing field.
pub(super) fn matches(pattern: &Value, object: &Value) -> bool {
    match pattern {
        Value::Object(members) => members.iter().all(|(key, member)| matches(member, &object[key])),
        Value::Array(wanted) if wanted.is_empty() => items(object).is_empty(),
        Value::Array(wanted) => wanted.iter().all(|pattern| matches_any(pattern, items(object))),
        scalar => scalar == object,
    }
}

fn matches_any(pattern: &Value, items: &[Value]) -> bool {
    items.iter().any(|item| matches(pattern, item))
}

/// Whether an object of the pattern's kind matches it, in whichever version it is stored.
pub(super) fn matches_fields(pattern: &Value, object: &Value) -> bool {
    compared_fields(pattern).all(|(key, member)| matches(member, &object[key]))
}

/// Describes each field of the pattern that the object does not match.
pub(super) fn mismatches(pattern: &Value, object: &Value) -> Vec<String> {
    compared_fields(pattern).flat_map(|(key, member)| mismatches_at(key, member, &object[key])).collect()
}

/// Returns the top-level fields of a pattern, except those that name its type.
fn compared_fields(pattern: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let members = pattern.as_object().into_iter().flatten();
    members.filter(|(key, _)| *key != "apiVersion" && *key != "kind")
}

fn mismatches_at(path: &str, pattern: &Value, actual: &Value) -> Vec<String> {
    if matches(pattern, actual) {
        return Vec::new();
    }

    match pattern {
        Value::Object(members) => members
            .iter()
            .flat_map(|(key, member)| mismatches_at(&format!("{path}.{key}"), member, &actual[key]))
            .collect(),
        Value::Array(wanted) if !wanted.is_empty() => {
            wanted.iter().flat_map(|item| item_mismatches(path, item, items(actual))).collect()
        }
        _ => vec![mismatch(path, actual, pattern)],
    }
}

/// Compares with the item of the same `type` or `name`, or else with the closest one.
fn item_mismatches(path: &str, pattern: &Value, items: &[Value]) -> Vec<String> {
    if matches_any(pattern, items) {
        return Vec::new();
    }

    let key = ["type", "name"].into_iter().find(|key| pattern[key].is_string());
    let label = key.and_then(|key| pattern[key].as_str()).unwrap_or_default();
    let candidates =
        items.iter().filter(|item| pattern.is_object() && key.is_none_or(|key| item[key] == label));

    let differences = candidates.map(|item| mismatches_at(&format!("{path}[{label}]"), pattern, item));
    differences.min_by_key(Vec::len).unwrap_or_else(|| vec![format!("{path} has no item {pattern}")])
}

/// Returns the kind of a manifest with its group, such as `Job.batch`.
pub(super) fn qualified_kind(manifest: &Value) -> String {
    let kind = manifest["kind"].as_str().unwrap_or_default();
    match manifest["apiVersion"].as_str().and_then(|version| version.split_once('/')) {
        Some((group, _)) => format!("{kind}.{group}"),
        None => kind.to_owned(),
    }
}

/// Returns the kind of a pattern for stored objects. Another version is refused, because its fields may differ.
pub(super) fn stored_kind<'a>(pattern: &Value, kinds: &'a Kinds) -> Result<&'a str, InvalidScenario> {
    let name = qualified_kind(pattern);
    let Some(kind) = kinds.iter().find(|kind| denotes(&name, kind)) else {
        return Err(InvalidScenario::UnknownKind(name));
    };

    let stored = kind.storage_api_version();
    if let Some(version) = pattern["apiVersion"].as_str()
        && version != stored
    {
        return Err(InvalidScenario::NotStorageVersion { stored, version: version.to_owned() });
    }
    Ok(&kind.kind)
}

/// Returns a field of the pattern that no object of the kind ever had. It may be misspelled.
pub(super) fn unseen_field(pattern: &Value, kind: &str, history: &[Change]) -> Option<String> {
    let objects = history.iter().filter(|change| change.kind == kind).map(|change| &change.object);
    let seen: BTreeSet<_> = objects.flat_map(|object| field_paths(object, "")).collect();

    let mut paths = field_paths(pattern, "").into_iter();
    paths.find(|path| path != ".apiVersion" && path != ".kind" && !seen.contains(path))
}

/// Returns the path of every field, such as `.spec.replicas`. The items of a list share the list's path.
fn field_paths(value: &Value, prefix: &str) -> Vec<String> {
    let mut paths: Vec<_> = items(value).iter().flat_map(|item| field_paths(item, prefix)).collect();
    for (key, member) in value.as_object().into_iter().flatten() {
        let path = format!("{prefix}.{key}");
        paths.extend(field_paths(member, &path));
        paths.push(path);
    }
    paths
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pattern_is_a_subset() {
        let object = json!({"size": 1, "list": [{"type": "A", "ok": true}, {"type": "B", "ok": false}]});
        for (pattern, expected) in [
            (json!({"list": [{"type": "B"}], "other": null, "none": []}), true),
            (json!({"list": [{"type": "B", "ok": true}]}), false),
            (json!({"list": []}), false),
            (json!({"size": null}), false),
            (json!({"size": "1"}), false),
        ] {
            assert_eq!(matches(&pattern, &object), expected, "{pattern}");
        }
    }

    #[test]
    fn mismatches_name_the_fields() {
        let object = json!({"status": {"size": 1, "conditions": [{"type": "A", "ok": true}], "tags": ["a"]}});
        for (status, expected) in [
            (json!({"size": 1, "tags": ["a"]}), ""),
            (json!({"size": "1"}), r#"status.size is 1, expected "1""#),
            (json!({"size": null}), "status.size is 1, expected unset"),
            (json!({"sise": {"min": 1}}), "status.sise.min is unset, expected 1"),
            (
                json!({"conditions": [{"type": "A", "ok": false}]}),
                "status.conditions[A].ok is true, expected false",
            ),
            (json!({"conditions": [{"type": "B"}]}), r#"status.conditions has no item {"type":"B"}"#),
            (json!({"tags": ["b"]}), r#"status.tags has no item "b""#),
            (json!({"tags": []}), r#"status.tags is ["a"], expected []"#),
        ] {
            assert_eq!(mismatches(&json!({"kind": "K", "status": status}), &object).join("; "), expected);
        }
    }
}
