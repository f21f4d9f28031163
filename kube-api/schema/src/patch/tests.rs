use serde_json::{Value, json};

use super::*;
use crate::schema::builtin;

fn patch_deployment(before: Value, patch: Value) -> Value {
    let deployment = builtin(crate::Level::V1_35, "io.k8s.api.apps.v1.Deployment").unwrap();
    strategic_merge(&before, &patch, &deployment).unwrap()
}

fn containers(items: Value) -> Value {
    json!({"spec": {"template": {"spec": {"containers": items}}}})
}

#[test]
fn strategic_merge_merges_lists_by_merge_key() {
    let before = containers(json!([{"name": "a", "image": "1"}, {"name": "b", "image": "2"}]));
    let after = patch_deployment(
        before,
        containers(json!([{"name": "b", "image": "3"}, {"name": "c", "image": "4"}])),
    );
    let expected =
        json!([{"name": "a", "image": "1"}, {"name": "b", "image": "3"}, {"name": "c", "image": "4"}]);
    assert_eq!(after, containers(expected));
}

#[test]
fn strategic_merge_deletes_and_orders_elements() {
    let before = containers(json!([{"name": "a"}, {"name": "sidecar"}, {"name": "b"}]));
    let patch = json!({"spec": {"template": {"spec": {
        "$setElementOrder/containers": [{"name": "c"}, {"name": "b"}],
        "containers": [{"name": "a", "$patch": "delete"}, {"name": "c", "image": "x"}],
    }}}});
    let expected = containers(json!([{"name": "c", "image": "x"}, {"name": "sidecar"}, {"name": "b"}]));
    assert_eq!(patch_deployment(before, patch), expected);
}

/// Matches the example in the `kubectl patch` documentation.
#[test]
fn strategic_merge_puts_new_elements_first() {
    let before = containers(json!([{"name": "a"}, {"name": "b"}]));
    let after = patch_deployment(before, containers(json!([{"name": "c"}, {"name": "b", "image": "x"}])));
    assert_eq!(after, containers(json!([{"name": "c"}, {"name": "a"}, {"name": "b", "image": "x"}])));
}

#[test]
fn strategic_merge_rejects_malformed_directives() {
    let deployment = builtin(crate::Level::V1_35, "io.k8s.api.apps.v1.Deployment").unwrap();
    for (patch, expected) in [
        (
            json!({"spec": {"$patch": "other", "paused": true}}),
            "unknown patch type: other in map: map[$patch:other paused:true]",
        ),
        (json!({"spec": {"$retainKeys": ["paused"], "replicas": 1}}), "invalid patch format of retainKeys"),
        (
            json!({"metadata": {"$setElementOrder/finalizers": 1, "finalizers": ["a"]}}),
            "invalid patch format of setElementOrder list",
        ),
        (
            json!({"metadata": {"$setElementOrder/finalizers": ["b", "a"], "finalizers": ["a", "b"]}}),
            "The order in patch list:\n[\"a\",\"b\"]\n doesn't match $setElementOrder list:\n[\"b\",\"a\"]\n",
        ),
    ] {
        assert_eq!(strategic_merge(&json!({}), &patch, &deployment).unwrap_err().to_string(), expected);
    }
    let patch = json!({"spec": {"$retainKeys": ["paused"], "replicas": null}});
    let merged = patch_deployment(json!({"spec": {"paused": true, "replicas": 1}}), patch);
    assert_eq!(merged, json!({"spec": {"paused": true}}));
}

#[test]
fn strategic_merge_replace_directive_replaces_lists_and_objects() {
    let before = containers(json!([{"name": "a"}, {"name": "b"}]));
    let after = patch_deployment(before.clone(), containers(json!([{"name": "c"}, {"$patch": "replace"}])));
    assert_eq!(after, containers(json!([{"name": "c"}])));
    let after = patch_deployment(before, json!({"spec": {"$patch": "replace", "paused": true}}));
    assert_eq!(after, json!({"spec": {"paused": true}}));
}

#[test]
fn strategic_merge_retain_keys_drops_unlisted_keys() {
    let before = json!({"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}});
    let patch = json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}});
    assert_eq!(patch_deployment(before, patch), json!({"spec": {"strategy": {"type": "Recreate"}}}));
}

#[test]
fn strategic_merge_adds_to_and_deletes_from_primitive_lists() {
    let before = json!({"metadata": {"finalizers": ["a/a", "b/b"]}});
    let patch = json!({"metadata": {
        "$deleteFromPrimitiveList/finalizers": ["a/a"],
        "$setElementOrder/finalizers": ["c/c", "b/b"],
        "finalizers": ["c/c"],
    }});
    assert_eq!(patch_deployment(before, patch), json!({"metadata": {"finalizers": ["c/c", "b/b"]}}));
}

#[test]
fn strategic_merge_replaces_atomic_lists_and_removes_nulls() {
    let before = containers(json!([{"name": "a", "command": ["x", "y"], "image": "i"}]));
    let after = patch_deployment(before, containers(json!([{"name": "a", "command": ["z"], "image": null}])));
    assert_eq!(after, containers(json!([{"name": "a", "command": ["z"]}])));
}

#[test]
fn strategic_merge_adds_env_var_to_nested_list() {
    let before = containers(json!([{"name": "a", "env": [{"name": "A", "value": "1"}]}]));
    let after =
        patch_deployment(before, containers(json!([{"name": "a", "env": [{"name": "B", "value": "2"}]}])));
    let env = json!([{"name": "B", "value": "2"}, {"name": "A", "value": "1"}]);
    assert_eq!(after, containers(json!([{"name": "a", "env": env}])));
}

#[test]
fn strategic_merge_rejects_element_without_merge_key() {
    let deployment = builtin(crate::Level::V1_35, "io.k8s.api.apps.v1.Deployment").unwrap();
    let before = containers(json!([{"name": "a"}]));
    let patch = containers(json!([{"image": "x"}]));
    let error = strategic_merge(&before, &patch, &deployment).unwrap_err();
    assert_eq!(error.to_string(), "map: map[image:x] does not contain declared merge key: name");
}

#[test]
fn merge_patch_follows_rfc_7386() {
    let mut target = json!({"a": {"b": 1, "c": 2}, "d": [1, 2]});
    merge_patch(&mut target, &json!({"a": {"b": null, "e": {"f": null}}, "d": [3]}));
    assert_eq!(target, json!({"a": {"c": 2, "e": {}}, "d": [3]}));
}

#[test]
fn json_patch_applies_atomically() {
    let mut target = json!({"a": [1]});
    json_patch(
        &mut target,
        br#"[{"op":"add","path":"/a/-","value":2},{"op":"test","path":"/a/0","value":1}]"#,
    )
    .unwrap();
    assert_eq!(target, json!({"a": [1, 2]}));
    let failing = br#"[{"op":"remove","path":"/a/0"},{"op":"test","path":"/a/0","value":9}]"#;
    assert!(matches!(json_patch(&mut target, failing), Err(PatchError::Unprocessable(_))));
    assert_eq!(target, json!({"a": [1, 2]}));
    assert!(matches!(json_patch(&mut target, b"{}"), Err(PatchError::Malformed(_))));
}

#[test]
fn json_patch_test_distinguishes_integers_from_floats() {
    let mut target = json!({"a": {"b": 1}});
    json_patch(&mut target, br#"[{"op":"test","path":"/a","value":{"b":1}}]"#).unwrap();
    assert!(json_patch(&mut target, br#"[{"op":"test","path":"/a","value":{"b":1.0}}]"#).is_err());
    assert!(json_patch(&mut target, br#"[{"op":"test","path":"/a/b","value":1.0}]"#).is_err());
}

#[test]
fn json_patch_cannot_move_the_root() {
    let patch = br#"[{"op":"move","from":"","path":""}]"#;
    assert!(matches!(json_patch(&mut json!({}), patch), Err(PatchError::Unprocessable(_))));
}

#[test]
fn json_patch_test_treats_missing_field_as_null() {
    let first = br#"[{"op":"test","path":"/a/b","value":null},{"op":"add","path":"/a/b","value":["c"]}]"#;
    let mut target = json!({"a": {}});
    json_patch(&mut target, first).unwrap();
    assert_eq!(target, json!({"a": {"b": ["c"]}}));
    assert!(json_patch(&mut target, first).is_err(), "it is there now");
    assert!(json_patch(&mut json!({}), first).is_err(), "there is no place for it");
}

#[test]
fn json_patch_limits_operation_count_and_copy_size() {
    let many = vec![json!({"op": "test", "path": "/a", "value": 1}); MAX_OPERATIONS + 1];
    let error = json_patch(&mut json!({"a": 1}), Value::Array(many).to_string().as_bytes()).unwrap_err();
    assert_eq!(error, PatchError::TooMany { max: 10_000, got: 10_001 });
    let doubling = vec![json!({"op": "copy", "from": "/a", "path": "/a/-"}); 64];
    let mut target = json!({"a": [[0]]});
    assert!(json_patch(&mut target, Value::Array(doubling).to_string().as_bytes()).is_err());
    assert_eq!(target, json!({"a": [[0]]}));
}

#[test]
fn json_patch_limits_array_shifts_and_nested_copies() {
    let mut target = json!({"a": vec![0; 300_000]});
    let shift = json!([{"op": "add", "path": "/a/0", "value": 0}, {"op": "remove", "path": "/a/0"}]);
    let many: Vec<&Value> = shift.as_array().unwrap().iter().cycle().take(MAX_OPERATIONS).collect();
    assert!(json_patch(&mut target, json!(many).to_string().as_bytes()).is_err());
    let deeper = vec![json!({"op": "copy", "from": "/a", "path": "/a/b"}); 200];
    assert!(json_patch(&mut json!({"a": {}}), json!(deeper).to_string().as_bytes()).is_err());
}

#[test]
fn json_patch_rejects_excessive_nesting() {
    let chain = format!("{}{{}}{}", "{\"x\":".repeat(100), "}".repeat(100));
    // Each round of JSON patch operations moves the document built so far to the bottom of a new chain of
    // nested objects.
    let round = format!(
        r#"{{"op":"add","path":"/b","value":{chain}}},{{"op":"move","from":"/a","path":"/b{}"}},{{"op":"move","from":"/b","path":"/a"}}"#,
        "/x".repeat(101)
    );
    let mut target = json!({"a": {}});
    let patch = format!("[{}]", vec![round; 1_000].join(","));
    let error = json_patch(&mut target, patch.as_bytes()).unwrap_err().to_string();
    assert!(error.ends_with("it nests values deeper than 120 levels"), "{error}");
    assert_eq!(target, json!({"a": {}}));
}

#[test]
fn strategic_merge_of_long_lists_takes_linear_time() {
    let name = |at: usize| format!("n{at}");
    let list =
        |image: &str| -> Value { (0..20_000).map(|at| json!({"name": name(at), "image": image})).collect() };
    let order: Value = (0..20_000).rev().map(|at| json!({"name": name(at)})).collect();
    let mut changed = list("2");
    changed.as_array_mut().unwrap().reverse();
    let patch = json!({"spec": {"template": {"spec": {
        "$setElementOrder/containers": order, "containers": changed,
    }}}});
    // A linear search per element would make this test time out.
    let merged = patch_deployment(containers(list("1")), patch);
    let merged = merged.pointer("/spec/template/spec/containers").unwrap().as_array().unwrap();
    assert_eq!(merged.len(), 20_000);
    assert_eq!(merged[0], json!({"name": "n19999", "image": "2"}));
}

#[test]
fn strategic_merge_handles_duplicate_merge_keys_like_upstream() {
    let before = containers(json!([{"name": "a", "x": 1}, {"name": "b"}, {"name": "a", "x": 2}]));
    let changed = patch_deployment(before.clone(), containers(json!([{"name": "a", "image": "i"}])));
    let expected = json!([{"name": "a", "x": 1, "image": "i"}, {"name": "a", "x": 2}, {"name": "b"}]);
    assert_eq!(changed, containers(expected));
    let patch = json!([{"name": "a", "$patch": "delete"}, {"name": "a", "image": "new"}]);
    assert_eq!(
        patch_deployment(before, containers(patch)),
        containers(json!([{"name": "a", "image": "new"}, {"name": "b"}]))
    );
}
