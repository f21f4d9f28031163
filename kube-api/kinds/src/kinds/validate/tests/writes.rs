//! Writes of every kind, from `writes.txt`. A line is a word, its argument and, after `=>`, what comes of it:
//! - `kind GROUP/VERSION/PLURAL OBJECT`: the valid object that the next lines begin with,
//! - `create`, `update` or `status` and a merge patch of that object.
//!
//! What comes of it is `ok`, a part of a complaint, `warns` and a part of a warning, `shows` and a part of the table's row,
//! or a pointer and the JSON that lies there. Objects are written as YAML on one line.

use kube_api_schema::schema::FieldValidation;
use serde_json::{Value, json};

use crate::kinds::{Kind, Kinds, Part};
use crate::table::{IncludeObject, row};

fn received(kind: &Kind, mut object: Value, patch: &str) -> Value {
    json_patch::merge(&mut object, &serde_saphyr::from_str(patch).expect(patch));
    kind.schema.check(&mut object, &[], FieldValidation::Strict).expect(patch);
    kind.default(&mut object);
    object
}

/// The object that a write makes, and the complaints about it.
fn write(kind: &Kind, given: &str, verb: &str, patch: &str) -> (Value, Vec<String>) {
    let mut old = json!({"metadata": {"name": "a", "uid": "u", "namespace": kind.is_namespaced().then_some("default")}});
    json_patch::merge(&mut old, &serde_saphyr::from_str(given).expect(given));
    let mut old = received(kind, old, if verb == "create" { patch } else { "{}" });
    let status = old.get("status").map(|status| json!({"status": status}));
    kind.prepare_create(&mut old);
    if verb == "create" {
        return (old.clone(), kind.validate(&old).iter().map(ToString::to_string).collect());
    }
    status.iter().for_each(|status| json_patch::merge(&mut old, status));
    let old = received(kind, old, "{metadata: {resourceVersion: '1'}}");
    let (mut new, part) = (received(kind, old.clone(), patch), Part::of(verb).unwrap_or(Part::Whole));
    part.prepare(kind, &mut new, &old);
    (new.clone(), part.validate(kind, &new, &old).iter().map(ToString::to_string).collect())
}

/// What came of a write, in the terms of what is expected.
fn outcome(kind: &Kind, (object, complaints): (Value, Vec<String>), expected: &str) -> Result<(), String> {
    let (found, part) = match expected.split_once(' ') {
        None if complaints.is_empty() => return Ok(()),
        None => return Err(complaints.join(", ")),
        _ if !complaints.is_empty() => (complaints.join(", "), expected),
        Some(("warns", part)) => (kind.warnings(&object).join(", "), part),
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
fn writes_end_as_the_file_says() {
    let mut wrong = Vec::new();
    for block in include_str!("writes.txt").split("\n\n") {
        let mut lines = block.lines();
        let (address, given) = lines.next().unwrap().strip_prefix("kind ").unwrap().split_once(' ').unwrap();
        let names: Vec<_> = address.split('/').collect();
        let kind = Kinds::builtin().find(names[0], names[1], names[2]).expect(address);
        for line in ["create {} => ok", "update {} => ok"].into_iter().chain(lines) {
            let (asked, expected) = line.split_once(" => ").expect(line);
            let (verb, patch) = asked.split_once(' ').expect(line);
            let found = outcome(kind, write(kind, given, verb, patch), expected);
            wrong.extend(found.err().map(|found| format!("{address} {line}\n  found {found}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_first_version_of_an_autoscaler_loses_nothing() {
    let [first, second] =
        ["v1", "v2"].map(|v| Kinds::builtin().find("autoscaling", v, "horizontalpodautoscalers").unwrap());
    let given = "{spec: {behavior: {}, metrics: [\
        {type: Object, object: {describedObject: {kind: K, name: a}, metric: {name: m}, target: {type: Value, value: 1}}}, \
        {type: External, external: {metric: {name: m, selector: {}}, target: {type: AverageValue, averageValue: 2}}}]}, \
        status: {conditions: [{type: A}], currentMetrics: [{type: Object, object: {current: {averageValue: 3}}}]}}";
    let stored = received(second, json!({}), given);
    let mut object = stored.clone();
    first.from_storage(&mut object);
    let mut object = received(first, object, "{}");
    first.to_storage(&mut object);
    assert_eq!(object, stored);
}
