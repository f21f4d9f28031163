//! Merges the OpenAPI v2 documents of several API servers into one.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

const DEFINITIONS_PREFIX: &str = "#/definitions/";

/// Extracts the paths under `api_path` (`apis/GROUP/VERSION`) from a document, with the definitions that they
/// reference.
pub(crate) fn extract_api(mut document: Value, api_path: &str) -> Value {
    let prefix = format!("/{api_path}/");
    let mut paths = take_object(&mut document, "paths");
    paths.retain(|path, _| path.starts_with(&prefix) || *path == prefix[..prefix.len() - 1]);
    let mut all_definitions = take_object(&mut document, "definitions");
    let paths = Value::Object(paths);
    let mut definitions = Map::new();
    let mut pending = Vec::new();
    collect_references(&paths, &mut pending);
    // Follow `$ref`s transitively, to include definitions that no path references directly.
    while let Some(name) = pending.pop() {
        if let Some(definition) = all_definitions.remove(&name) {
            collect_references(&definition, &mut pending);
            definitions.insert(name, definition);
        }
    }
    json!({"paths": paths, "definitions": definitions})
}

fn take_object(value: &mut Value, key: &str) -> Map<String, Value> {
    match value.get_mut(key).map(Value::take) {
        Some(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

/// Merges an extracted API into `document`. A definition that conflicts with an existing one is renamed with
/// a `_vN` suffix.
pub(crate) fn add(document: &mut Value, mut portion: Value) {
    let definitions = take_object(&mut portion, "definitions");
    let target_definitions = kube_api_schema::object::field_mut(document, "definitions");
    let renamed = rename_conflicts(target_definitions, &definitions);
    for (name, mut definition) in definitions {
        rename_references(&mut definition, &renamed);
        let name = renamed.get(&name).cloned().unwrap_or(name);
        target_definitions.entry(name).or_insert(definition);
    }

    let mut paths = take_object(&mut portion, "paths");
    for path in paths.values_mut() {
        rename_references(path, &renamed);
    }
    kube_api_schema::object::field_mut(document, "paths").extend(paths);
}

/// Returns an unused name for each added definition that differs from the existing one of its name.
fn rename_conflicts(existing: &Map<String, Value>, added: &Map<String, Value>) -> HashMap<String, String> {
    let mut renamed = HashMap::new();
    for (name, definition) in added {
        if existing.get(name).is_none_or(|existing| existing == definition) {
            continue;
        }
        let unused_name = (2..)
            .map(|number| format!("{name}_v{number}"))
            .find(|candidate| !existing.contains_key(candidate) && !added.contains_key(candidate));
        renamed.insert(name.clone(), unused_name.unwrap_or_default());
    }
    renamed
}

/// Returns the name of the definition that an object's `$ref` points to.
fn referenced_name(object: &Map<String, Value>) -> Option<&str> {
    object.get("$ref")?.as_str()?.strip_prefix(DEFINITIONS_PREFIX)
}

fn collect_references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            if let Some(name) = referenced_name(map) {
                found.push(name.to_owned());
            }
            for nested in map.values() {
                collect_references(nested, found);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_references(item, found);
            }
        }
        _ => {}
    }
}

fn rename_references(value: &mut Value, names: &HashMap<String, String>) {
    match value {
        Value::Object(map) => {
            if let Some(name) = referenced_name(map).and_then(|name| names.get(name)) {
                map.insert("$ref".to_owned(), format!("{DEFINITIONS_PREFIX}{name}").into());
            }
            for nested in map.values_mut() {
                rename_references(nested, names);
            }
        }
        Value::Array(items) => {
            for item in items {
                rename_references(item, names);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openapi_merge_renames_conflicting_definitions() {
        let to = |name: &str| json!({"$ref": format!("{DEFINITIONS_PREFIX}{name}")});
        let theirs = json!({
            "paths": {"/apis/a/v1/things": {"get": to("Thing")}, "/apis/a/v10/things": {}, "/version": {"get": to("Info")}},
            "definitions": {"Thing": {"meta": to("Meta"), "same": to("Same")}, "Meta": {"b": 1}, "Same": {}, "Info": {}},
        });
        let portion = extract_api(theirs, "apis/a/v1");
        assert_eq!(portion["paths"].as_object().unwrap().len(), 1);
        assert!(portion["definitions"].get("Info").is_none());
        let mut ours = json!({"paths": {"/api": to("Meta")}, "definitions": {"Meta": {"a": 1}, "Same": {}, "Meta_v2": {}}});
        add(&mut ours, portion);
        assert_eq!(ours["definitions"]["Thing"], json!({"meta": to("Meta_v3"), "same": to("Same")}));
        assert_eq!(ours["definitions"]["Meta_v3"], json!({"b": 1}));
        assert_eq!(ours["definitions"]["Meta"], json!({"a": 1}));
        assert_eq!(ours["paths"]["/apis/a/v1/things"]["get"], to("Thing"));
    }
}
