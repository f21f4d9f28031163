//! Schemas of kinds that no built-in definition describes.

use kube_api_kinds::kinds::Kind;
use kube_api_schema::schema;
use serde_json::{Map, Value, json};

use super::flavor::Flavor;
use super::paths::list_name;
use super::schemas::schema_of;

/// Words of a schema that say nothing to clients.
const UNPUBLISHED: [&str; 2] = ["example", "externalDocs"];
const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDS: &str = "x-kubernetes-embedded-resource";

/// Adds the schema that a kind publishes itself, and that of its list if there is none.
pub(super) fn add(flavor: Flavor, kind: &Kind, schemas: &mut Map<String, Value>) {
    let published = kind.strategy.open_api().and_then(|text| serde_json::from_str::<Value>(text).ok());
    if let Some(published) = published {
        schemas.insert(kind.schema.name.clone(), object(flavor, kind, published));
    }
    let name = list_name(kind);
    if !kind.is_virtual && !schemas.contains_key(&name) {
        schemas.insert(name, list(flavor, kind));
    }
}

/// The properties of these names of a config map, which has them as every object and list does.
fn common(flavor: Flavor, definition: &str, names: &[&str]) -> Map<String, Value> {
    let described = schema::builtin(definition).map(|definition| schema_of(flavor, &definition));
    let property =
        |name: &&str| Some(((*name).to_owned(), described.as_ref()?["properties"].get(*name)?.clone()));
    names.iter().filter_map(property).collect()
}

fn of_object(flavor: Flavor) -> Map<String, Value> {
    common(flavor, "io.k8s.api.core.v1.ConfigMap", &["apiVersion", "kind", "metadata"])
}

fn object(flavor: Flavor, kind: &Kind, mut published: Value) -> Value {
    if flavor == Flavor::V2 && published.get(PRESERVES) == Some(&Value::Bool(true)) {
        // kubectl would refuse every other field if any were named.
        published = json!({"type": "object"});
    } else {
        node(flavor, &mut published);
        properties(&mut published).extend(of_object(flavor));
    }
    published["x-kubernetes-group-version-kind"] = group_version_kind(kind, &kind.kind);
    published
}

fn group_version_kind(kind: &Kind, name: &str) -> Value {
    json!([{"group": kind.group, "version": kind.version, "kind": name}])
}

fn properties(schema: &mut Value) -> &mut Map<String, Value> {
    let properties = kube_api_schema::object::map_mut(schema).entry("properties").or_insert(Value::Null);
    kube_api_schema::object::map_mut(properties)
}

fn list(flavor: Flavor, kind: &Kind) -> Value {
    let mut schema = json!({
        "description": format!("{} is a list of {}", kind.list_kind(), kind.kind), "type": "object", "required": ["items"],
        "properties": common(flavor, "io.k8s.api.core.v1.ConfigMapList", &["apiVersion", "kind", "metadata"]),
    });
    schema["properties"]["items"] = json!({
        "type": "array", "items": flavor.reference(&kind.schema.name), "description": format!("List of {}.", kind.plural),
    });
    schema["x-kubernetes-group-version-kind"] = group_version_kind(kind, &kind.list_kind());
    schema
}

/// Rewrites a schema and all below it for clients.
fn node(flavor: Flavor, schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    map.retain(|word, _| !UNPUBLISHED.contains(&word.as_str()));
    match flavor {
        Flavor::V2 => lower(map),
        Flavor::V3 => {
            if map.get("x-kubernetes-int-or-string") == Some(&Value::Bool(true)) && !map.contains_key("anyOf")
            {
                map.insert("anyOf".to_owned(), json!([{"type": "integer"}, {"type": "string"}]));
            }
        }
    }
    for word in ["items", "additionalProperties"] {
        map.get_mut(word).into_iter().for_each(|schema| node(flavor, schema));
    }
    if let Some(Value::Object(properties)) = map.get_mut("properties") {
        properties.values_mut().for_each(|schema| node(flavor, schema));
    }
    let is = |word: &str| map.get(word) == Some(&Value::Bool(true));
    if is(EMBEDS) && !(flavor == Flavor::V2 && is(PRESERVES)) {
        embedded(flavor, schema);
    }
}

fn embedded(flavor: Flavor, schema: &mut Value) {
    properties(schema).extend(of_object(flavor));
    let required = kube_api_schema::object::map_mut(schema).entry("required").or_insert_with(|| json!([]));
    for name in ["kind", "apiVersion"] {
        if let Value::Array(required) = required
            && !required.iter().any(|known| known == name)
        {
            required.push(name.into());
        }
    }
}

/// Leaves out what version 2 does not know, and what kubectl then takes for more than it says.
fn lower(map: &mut Map<String, Value>) {
    let is = |map: &Map<String, Value>, word: &str| map.get(word) == Some(&Value::Bool(true));
    let (is_nullable, preserves) = (is(map, "nullable"), is(map, PRESERVES));
    let mut remove = |words: &[&str]| words.iter().for_each(|word| _ = map.remove(*word));
    remove(&["allOf", "oneOf", "anyOf", "not"]);
    if is_nullable {
        remove(&["type", "nullable", "items", "properties"]);
    }
    if preserves {
        remove(&["items", "properties"]);
    }
    let ty = map.get("type").and_then(Value::as_str).unwrap_or_default();
    if (ty == "array" && !map.contains_key("items")) || (ty == "object" && preserves) {
        map.remove("type");
    }
    let nullable = |schema: Option<&Value>| {
        schema.is_some_and(|schema| schema.get("nullable") == Some(&Value::Bool(true)))
    };
    let forgets_all = nullable(map.get("additionalProperties"));
    let properties = map.get("properties").cloned().unwrap_or_default();
    if let Some(Value::Array(required)) = map.get_mut("required") {
        required
            .retain(|name| !forgets_all && !nullable(name.as_str().and_then(|name| properties.get(name))));
        if required.is_empty() {
            map.remove("required");
        }
    }
}
