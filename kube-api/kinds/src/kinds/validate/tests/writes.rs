//! Table-driven tests of creates and updates for every kind, read from `writes.txt`. A line has a keyword,
//! its argument and, after `=>`, the expected result:
//! - `kind GROUP/VERSION/PLURAL OBJECT`: a valid base object for the lines that follow,
//! - `create`, `update` or `status`, followed by a merge patch of the base object.
//!
//! The expected result is `ok`, a substring of a validation error, `warns` with a substring of a warning,
//! `shows` with a substring of the table row, or a JSON pointer with the value at that location. Objects are
//! single-line YAML.

use kube_api_schema::Level::V1_35;
use kube_api_schema::schema::FieldValidation;
use serde_json::{Value, json};

use crate::kinds::{Kind, Kinds, ResourceOrSubresource};
use crate::table::{IncludeObject, row};

fn patch_and_default(kind: &Kind, mut object: Value, patch: &str) -> Value {
    json_patch::merge(&mut object, &serde_saphyr::from_str(patch).expect(patch));
    kind.schema.check(&mut object, &[], FieldValidation::Strict).expect(patch);
    kind.default(&mut object);
    object
}

/// Simulates a write, and returns the resulting object and its validation errors.
fn simulate_write(kind: &Kind, base: &str, verb: &str, patch: &str) -> (Value, Vec<String>) {
    let mut old = json!({"metadata": {"name": "a", "uid": "u", "namespace": kind.is_namespaced().then_some("default")}});
    json_patch::merge(&mut old, &serde_saphyr::from_str(base).expect(base));
    let mut old = patch_and_default(kind, old, if verb == "create" { patch } else { "{}" });
    let status = old.get("status").map(|status| json!({"status": status}));
    kind.prepare_create(&mut old);
    if verb == "create" {
        return (old.clone(), kind.validate(&old).iter().map(ToString::to_string).collect());
    }
    if let Some(status) = &status {
        json_patch::merge(&mut old, status);
    }
    let old = patch_and_default(kind, old, "{metadata: {resourceVersion: '1'}}");
    let mut new = patch_and_default(kind, old.clone(), patch);
    let part = ResourceOrSubresource::from_subresource(verb).unwrap_or(ResourceOrSubresource::MainResource);
    part.prepare(kind, &mut new, &old);
    (new.clone(), part.validate(kind, &new, &old, &|_| {}).iter().map(ToString::to_string).collect())
}

/// Compares the result of a write with `expected`, and returns the actual text if they differ.
fn check_outcome(
    kind: &Kind,
    (object, field_errors): (Value, Vec<String>),
    expected: &str,
) -> Result<(), String> {
    let (found, part) = match expected.split_once(' ') {
        None if field_errors.is_empty() => return Ok(()),
        None => return Err(field_errors.join(", ")),
        _ if !field_errors.is_empty() => (field_errors.join(", "), expected),
        Some(("warns", part)) => (kind.warnings(&object, None).join(", "), part),
        Some(("shows", part)) => {
            (row(kind, &object, IncludeObject::None, jiff::Timestamp::UNIX_EPOCH).to_string(), part)
        }
        Some((pointer, _)) => {
            (format!("{pointer} {}", object.pointer(pointer).unwrap_or(&Value::Null)), expected)
        }
    };
    if found.contains(part) { Ok(()) } else { Err(found) }
}

#[test]
fn builtin_kinds_default_validate_and_warn_on_create_and_update() {
    let mut failures = Vec::new();
    for block in include_str!("writes.txt").split("\n\n") {
        let mut lines = block.lines();
        let (address, base) = lines.next().unwrap().strip_prefix("kind ").unwrap().split_once(' ').unwrap();
        let names: Vec<_> = address.split('/').collect();
        let kind = Kinds::at(V1_35).find(names[0], names[1], names[2]).expect(address);
        for line in ["create {} => ok", "update {} => ok"].into_iter().chain(lines) {
            let (request, expected) = line.split_once(" => ").expect(line);
            let (verb, patch) = request.split_once(' ').expect(line);
            let found = check_outcome(kind, simulate_write(kind, base, verb, patch), expected);
            failures.extend(found.err().map(|found| format!("{address} {line}\n  found {found}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn hpa_round_trips_through_v1_without_loss() {
    let [first, second] =
        ["v1", "v2"].map(|v| Kinds::at(V1_35).find("autoscaling", v, "horizontalpodautoscalers").unwrap());
    let base = "{spec: {behavior: {}, metrics: [\
        {type: Object, object: {describedObject: {kind: K, name: a}, metric: {name: m}, target: {type: Value, value: 1}}}, \
        {type: External, external: {metric: {name: m, selector: {}}, target: {type: AverageValue, averageValue: 2}}}]}, \
        status: {conditions: [{type: A}], currentMetrics: [{type: Object, object: {current: {averageValue: 3}}}]}}";
    let stored = patch_and_default(second, json!({}), base);
    let mut object = stored.clone();
    first.from_storage(&mut object);
    let mut object = patch_and_default(first, object, "{}");
    first.to_storage(&mut object);
    assert_eq!(object, stored);
}
