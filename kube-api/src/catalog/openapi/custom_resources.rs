//! OpenAPI schemas for kinds without a built-in definition, such as custom resources.

use kube_api_kinds::kinds::Kind;
use kube_api_schema::schema;
use serde_json::{Map, Value, json};

use super::paths::list_name;
use super::schemas::definition_schema;
use super::spec_version::OpenApiVersion;

/// Schema keywords that are removed before publishing.
const UNPUBLISHED_KEYWORDS: [&str; 2] = ["example", "externalDocs"];
const PRESERVE_UNKNOWN_FIELDS: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED_RESOURCE: &str = "x-kubernetes-embedded-resource";

/// Adds a kind's own published schema to `schemas`, and a schema for its list kind if that is missing.
pub(super) fn add_schemas(spec_version: OpenApiVersion, kind: &Kind, schemas: &mut Map<String, Value>) {
    let published = kind.strategy.open_api().and_then(|text| serde_json::from_str::<Value>(text).ok());
    if let Some(published) = published {
        schemas.insert(kind.schema.name.clone(), object_schema(spec_version, kind, published));
    }
    let name = list_name(kind);
    if !kind.is_virtual && !schemas.contains_key(&name) {
        schemas.insert(name, list_schema(spec_version, kind));
    }
}

/// Returns the named standard properties, such as `metadata`, borrowed from the built-in ConfigMap or
/// ConfigMapList definition.
fn standard_properties(spec_version: OpenApiVersion, definition: &str, names: &[&str]) -> Map<String, Value> {
    let described =
        schema::builtin(definition).map(|definition| definition_schema(spec_version, &definition));
    let property =
        |name: &&str| Some(((*name).to_owned(), described.as_ref()?["properties"].get(*name)?.clone()));
    names.iter().filter_map(property).collect()
}

fn object_properties(spec_version: OpenApiVersion) -> Map<String, Value> {
    standard_properties(spec_version, "io.k8s.api.core.v1.ConfigMap", &["apiVersion", "kind", "metadata"])
}

fn object_schema(spec_version: OpenApiVersion, kind: &Kind, mut published: Value) -> Value {
    if spec_version == OpenApiVersion::V2
        && published.get(PRESERVE_UNKNOWN_FIELDS) == Some(&Value::Bool(true))
    {
        // The published schema lists no properties, because kubectl would reject every field that is not listed.
        published = json!({"type": "object"});
    } else {
        publish_schema(spec_version, &mut published);
        properties(&mut published).extend(object_properties(spec_version));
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

fn list_schema(spec_version: OpenApiVersion, kind: &Kind) -> Value {
    let mut schema = json!({
        "description": format!("{} is a list of {}", kind.list_kind(), kind.kind), "type": "object", "required": ["items"],
        "properties": standard_properties(spec_version, "io.k8s.api.core.v1.ConfigMapList", &["apiVersion", "kind", "metadata"]),
    });
    schema["properties"]["items"] = json!({
        "type": "array", "items": spec_version.reference(&kind.schema.name), "description": format!("List of {}.", kind.plural),
    });
    schema["x-kubernetes-group-version-kind"] = group_version_kind(kind, &kind.list_kind());
    schema
}

/// Recursively rewrites a CRD schema into its published form.
fn publish_schema(spec_version: OpenApiVersion, schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    map.retain(|keyword, _| !UNPUBLISHED_KEYWORDS.contains(&keyword.as_str()));
    match spec_version {
        OpenApiVersion::V2 => downgrade_to_v2(map),
        OpenApiVersion::V3 => {
            if map.get("x-kubernetes-int-or-string") == Some(&Value::Bool(true)) && !map.contains_key("anyOf")
            {
                map.insert("anyOf".to_owned(), json!([{"type": "integer"}, {"type": "string"}]));
            }
        }
    }
    for keyword in ["items", "additionalProperties"] {
        map.get_mut(keyword).into_iter().for_each(|schema| publish_schema(spec_version, schema));
    }
    if let Some(Value::Object(properties)) = map.get_mut("properties") {
        properties.values_mut().for_each(|schema| publish_schema(spec_version, schema));
    }
    let is = |keyword: &str| map.get(keyword) == Some(&Value::Bool(true));
    if is(EMBEDDED_RESOURCE) && !(spec_version == OpenApiVersion::V2 && is(PRESERVE_UNKNOWN_FIELDS)) {
        expand_embedded_resource(spec_version, schema);
    }
}

fn expand_embedded_resource(spec_version: OpenApiVersion, schema: &mut Value) {
    properties(schema).extend(object_properties(spec_version));
    let required = kube_api_schema::object::map_mut(schema).entry("required").or_insert_with(|| json!([]));
    for name in ["kind", "apiVersion"] {
        if let Value::Array(required) = required
            && !required.iter().any(|existing| existing == name)
        {
            required.push(name.into());
        }
    }
}

/// Removes the keywords that OpenAPI v2 lacks, and those that would then make kubectl's validation too strict.
fn downgrade_to_v2(map: &mut Map<String, Value>) {
    let is = |map: &Map<String, Value>, keyword: &str| map.get(keyword) == Some(&Value::Bool(true));
    let is_nullable = is(map, "nullable");
    let preserves = is(map, PRESERVE_UNKNOWN_FIELDS);
    let mut remove = |keywords: &[&str]| keywords.iter().for_each(|keyword| _ = map.remove(*keyword));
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
    let clears_required = nullable(map.get("additionalProperties"));
    let properties = map.get("properties").cloned().unwrap_or_default();
    if let Some(Value::Array(required)) = map.get_mut("required") {
        required.retain(|name| {
            !clears_required && !nullable(name.as_str().and_then(|name| properties.get(name)))
        });
        if required.is_empty() {
            map.remove("required");
        }
    }
}
