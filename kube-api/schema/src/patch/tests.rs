use serde_json::{Value, json};

use super::*;
use crate::schema::builtin;

fn strategic(before: Value, patch: Value) -> Value {
    let deployment = builtin("io.k8s.api.apps.v1.Deployment").unwrap();
    strategic_merge(&before, &patch, &deployment).unwrap()
}

fn containers(items: Value) -> Value {
    json!({"spec": {"template": {"spec": {"containers": items}}}})
}

#[test]
fn keyed_lists_merge_by_key() {
    let before = containers(json!([{"name": "a", "image": "1"}, {"name": "b", "image": "2"}]));
    let after =
        strategic(before, containers(json!([{"name": "b", "image": "3"}, {"name": "c", "image": "4"}])));
    let expected =
        json!([{"name": "a", "image": "1"}, {"name": "b", "image": "3"}, {"name": "c", "image": "4"}]);
    assert_eq!(after, containers(expected));
}

#[test]
fn elements_are_deleted_and_ordered() {
    let before = containers(json!([{"name": "a"}, {"name": "sidecar"}, {"name": "b"}]));
    let patch = json!({"spec": {"template": {"spec": {
        "$setElementOrder/containers": [{"name": "c"}, {"name": "b"}],
        "containers": [{"name": "a", "$patch": "delete"}, {"name": "c", "image": "x"}],
    }}}});
    let expected = containers(json!([{"name": "c", "image": "x"}, {"name": "sidecar"}, {"name": "b"}]));
    assert_eq!(strategic(before, patch), expected);
}

/// As in the documentation of `kubectl patch`.
#[test]
fn what_is_new_in_a_list_stands_first() {
    let before = containers(json!([{"name": "a"}, {"name": "b"}]));
    let after = strategic(before, containers(json!([{"name": "c"}, {"name": "b", "image": "x"}])));
    assert_eq!(after, containers(json!([{"name": "c"}, {"name": "a"}, {"name": "b", "image": "x"}])));
}

#[test]
fn malformed_directives_are_refused() {
    let deployment = builtin("io.k8s.api.apps.v1.Deployment").unwrap();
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
    let merged = strategic(json!({"spec": {"paused": true, "replicas": 1}}), patch);
    assert_eq!(merged, json!({"spec": {"paused": true}}));
}

#[test]
fn lists_and_objects_are_replaced_on_request() {
    let before = containers(json!([{"name": "a"}, {"name": "b"}]));
    let after = strategic(before.clone(), containers(json!([{"name": "c"}, {"$patch": "replace"}])));
    assert_eq!(after, containers(json!([{"name": "c"}])));
    let after = strategic(before, json!({"spec": {"$patch": "replace", "paused": true}}));
    assert_eq!(after, json!({"spec": {"paused": true}}));
}

#[test]
fn retained_keys_drop_the_rest() {
    let before = json!({"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}});
    let patch = json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}});
    assert_eq!(strategic(before, patch), json!({"spec": {"strategy": {"type": "Recreate"}}}));
}

#[test]
fn primitive_lists_unite_and_shrink() {
    let before = json!({"metadata": {"finalizers": ["a/a", "b/b"]}});
    let patch = json!({"metadata": {
        "$deleteFromPrimitiveList/finalizers": ["a/a"],
        "$setElementOrder/finalizers": ["c/c", "b/b"],
        "finalizers": ["c/c"],
    }});
    assert_eq!(strategic(before, patch), json!({"metadata": {"finalizers": ["c/c", "b/b"]}}));
}

#[test]
fn atomic_lists_are_replaced_and_nulls_remove() {
    let before = containers(json!([{"name": "a", "command": ["x", "y"], "image": "i"}]));
    let after = strategic(before, containers(json!([{"name": "a", "command": ["z"], "image": null}])));
    assert_eq!(after, containers(json!([{"name": "a", "command": ["z"]}])));
}

#[test]
fn environment_of_a_new_key_is_merged() {
    let before = containers(json!([{"name": "a", "env": [{"name": "A", "value": "1"}]}]));
    let after = strategic(before, containers(json!([{"name": "a", "env": [{"name": "B", "value": "2"}]}])));
    let env = json!([{"name": "B", "value": "2"}, {"name": "A", "value": "1"}]);
    assert_eq!(after, containers(json!([{"name": "a", "env": env}])));
}

#[test]
fn elements_without_their_key_are_refused() {
    let deployment = builtin("io.k8s.api.apps.v1.Deployment").unwrap();
    let (before, patch) = (containers(json!([{"name": "a"}])), containers(json!([{"image": "x"}])));
    let error = strategic_merge(&before, &patch, &deployment).unwrap_err();
    assert_eq!(error.to_string(), "map: map[image:x] does not contain declared merge key: name");
}

#[test]
fn merge_patches_follow_their_rfc() {
    let mut target = json!({"a": {"b": 1, "c": 2}, "d": [1, 2]});
    merge_patch(&mut target, &json!({"a": {"b": null, "e": {"f": null}}, "d": [3]}));
    assert_eq!(target, json!({"a": {"c": 2, "e": {}}, "d": [3]}));
}

#[test]
fn json_patches_apply_whole_or_not_at_all() {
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
fn a_missing_field_is_null_to_a_test() {
    let first = br#"[{"op":"test","path":"/a/b","value":null},{"op":"add","path":"/a/b","value":["c"]}]"#;
    let mut target = json!({"a": {}});
    json_patch(&mut target, first).unwrap();
    assert_eq!(target, json!({"a": {"b": ["c"]}}));
    assert!(json_patch(&mut target, first).is_err(), "it is there now");
    assert!(json_patch(&mut json!({}), first).is_err(), "there is no place for it");
}

#[test]
fn json_patches_are_bounded() {
    let many = vec![json!({"op": "test", "path": "/a", "value": 1}); MAX_OPERATIONS + 1];
    let error = json_patch(&mut json!({"a": 1}), Value::Array(many).to_string().as_bytes()).unwrap_err();
    assert_eq!(error, PatchError::TooMany { max: 10_000, got: 10_001 });
    let doubling = vec![json!({"op": "copy", "from": "/a", "path": "/a/-"}); 64];
    let mut target = json!({"a": [[0]]});
    assert!(json_patch(&mut target, Value::Array(doubling).to_string().as_bytes()).is_err());
    assert_eq!(target, json!({"a": [[0]]}));
}

#[test]
fn json_patches_do_not_take_for_ever() {
    let mut target = json!({"a": vec![0; 300_000]});
    let shift = json!([{"op": "add", "path": "/a/0", "value": 0}, {"op": "remove", "path": "/a/0"}]);
    let many: Vec<&Value> = shift.as_array().unwrap().iter().cycle().take(MAX_OPERATIONS).collect();
    assert!(json_patch(&mut target, json!(many).to_string().as_bytes()).is_err());
    let deeper = vec![json!({"op": "copy", "from": "/a", "path": "/a/b"}); 200];
    assert!(json_patch(&mut json!({"a": {}}), json!(deeper).to_string().as_bytes()).is_err());
}

#[test]
fn json_patches_do_not_nest_without_end() {
    let chain = format!("{}{{}}{}", "{\"x\":".repeat(100), "}".repeat(100));
    // Each round puts everything so far at the end of a new chain.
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
fn long_keyed_lists_merge_as_fast_as_they_are_read() {
    let name = |at: usize| format!("n{at}");
    let list =
        |image: &str| -> Value { (0..20_000).map(|at| json!({"name": name(at), "image": image})).collect() };
    let order: Value = (0..20_000).rev().map(|at| json!({"name": name(at)})).collect();
    let mut changed = list("2");
    changed.as_array_mut().unwrap().reverse();
    let patch = json!({"spec": {"template": {"spec": {
        "$setElementOrder/containers": order, "containers": changed,
    }}}});
    // With a search for each element this does not end before the runner gives up.
    let merged = strategic(containers(list("1")), patch);
    let merged = merged.pointer("/spec/template/spec/containers").unwrap().as_array().unwrap();
    assert_eq!(merged.len(), 20_000);
    assert_eq!(merged[0], json!({"name": "n19999", "image": "2"}));
}

#[test]
fn several_elements_of_one_key_are_merged_and_deleted_as_upstream_does() {
    let before = containers(json!([{"name": "a", "x": 1}, {"name": "b"}, {"name": "a", "x": 2}]));
    let changed = strategic(before.clone(), containers(json!([{"name": "a", "image": "i"}])));
    let expected = json!([{"name": "a", "x": 1, "image": "i"}, {"name": "a", "x": 2}, {"name": "b"}]);
    assert_eq!(changed, containers(expected));
    let patch = json!([{"name": "a", "$patch": "delete"}, {"name": "a", "image": "new"}]);
    assert_eq!(
        strategic(before, containers(patch)),
        containers(json!([{"name": "a", "image": "new"}, {"name": "b"}]))
    );
}
