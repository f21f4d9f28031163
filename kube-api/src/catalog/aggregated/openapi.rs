//! One OpenAPI document (version 2) of several servers.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value, json};

const PREFIX: &str = "#/definitions/";

/// What a document says of the API at `place` (`apis/GROUP/VERSION`): its paths, and the definitions that they speak of.
pub(crate) fn portion(mut document: Value, place: &str) -> Value {
    let prefix = format!("/{place}/");
    let mut paths = take(&mut document, "paths");
    paths.retain(|path, _| path.starts_with(&prefix) || *path == prefix[..prefix.len() - 1]);
    let mut known = take(&mut document, "definitions");
    let (paths, mut definitions) = (Value::Object(paths), Map::new());
    let mut open = Vec::new();
    references(&paths, &mut open);
    // Kinds are found by their definitions, also where no path speaks of them.
    while let Some(name) = open.pop() {
        if let Some(definition) = known.remove(&name) {
            references(&definition, &mut open);
            definitions.insert(name, definition);
        }
    }
    json!({"paths": paths, "definitions": definitions})
}

fn take(value: &mut Value, key: &str) -> Map<String, Value> {
    match value.get_mut(key).map(Value::take) {
        Some(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

/// Adds a portion to a document. What both define differently has another name then.
pub(crate) fn add(document: &mut Value, mut portion: Value) {
    let definitions = take(&mut portion, "definitions");
    let own = kube_api_schema::object::field_mut(document, "definitions");
    let differs = |name: &String| own.get(name).is_some_and(|known| definitions.get(name) != Some(known));
    let taken: HashSet<&String> = own.keys().chain(definitions.keys()).collect();
    let free = |name: &String| {
        let mut names = (2..).map(|number| format!("{name}_v{number}"));
        names.find(|other| !taken.contains(other)).unwrap_or_default()
    };
    let renamed: HashMap<String, String> =
        definitions.keys().filter(|name| differs(name)).map(|name| (name.clone(), free(name))).collect();
    for (name, mut definition) in definitions {
        rename(&mut definition, &renamed);
        own.entry(renamed.get(&name).cloned().unwrap_or(name)).or_insert(definition);
    }
    let mut paths = take(&mut portion, "paths");
    paths.values_mut().for_each(|path| rename(path, &renamed));
    kube_api_schema::object::field_mut(document, "paths").extend(paths);
}

fn references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            let name = map.get("$ref").and_then(|target| target.as_str()?.strip_prefix(PREFIX));
            found.extend(name.map(str::to_owned));
            map.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        _ => {}
    }
}

fn rename(value: &mut Value, names: &HashMap<String, String>) {
    match value {
        Value::Object(map) => {
            let name = map.get("$ref").and_then(|target| names.get(target.as_str()?.strip_prefix(PREFIX)?));
            if let Some(name) = name {
                map.insert("$ref".to_owned(), format!("{PREFIX}{name}").into());
            }
            map.values_mut().for_each(|value| rename(value, names));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_joined_and_nothing_changes_its_meaning() {
        let to = |name: &str| json!({"$ref": format!("{PREFIX}{name}")});
        let theirs = json!({
            "paths": {"/apis/a/v1/things": {"get": to("Thing")}, "/apis/a/v10/things": {}, "/version": {"get": to("Info")}},
            "definitions": {"Thing": {"meta": to("Meta"), "same": to("Same")}, "Meta": {"b": 1}, "Same": {}, "Info": {}},
        });
        let portion = portion(theirs, "apis/a/v1");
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
