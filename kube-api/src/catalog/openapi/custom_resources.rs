//! OpenAPI schemas for kinds without a built-in definition, such as custom resources.

use std::borrow::Cow;

use kube_api_kinds::kinds::Kind;
use kube_api_schema::schema;
use serde_json::{Map, Value, json};

use super::json_tree::{JsonObject, JsonTree, ShallowSchema, parsed_fields};
use super::paths::list_name;
use super::schemas::property_schemas;
use super::spec_version::OpenApiVersion;

/// Schema keywords that are removed before publishing.
const UNPUBLISHED_KEYWORDS: [&str; 2] = ["example", "externalDocs"];
const PRESERVE_UNKNOWN_FIELDS: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED_RESOURCE: &str = "x-kubernetes-embedded-resource";
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";

/// Adds a kind's own published schema to `schemas`, and a schema for its list kind if that is missing.
pub(super) fn add_v2_schemas(kind: &Kind, schemas: &mut Map<String, Value>) {
    let spec_version = OpenApiVersion::V2;
    let published = kind.open_api.as_deref().and_then(|text| serde_json::from_str::<Value>(text).ok());
    if let Some(published) = published {
        schemas.insert(kind.schema.name.clone(), object_schema(spec_version, kind, published));
    }
    let name = list_name(kind);
    if !kind.is_virtual && !schemas.contains_key(&name) {
        schemas.insert(name, list_schema(spec_version, kind));
    }
}

/// Like [`add_v2_schemas`], for OpenAPI v3.
pub(super) fn add_v3_schemas<'a>(kind: &'a Kind, schemas: &mut JsonObject<'a>) {
    if let Some(published) = v3_object_schema(kind) {
        schemas.insert(kind.schema.name.clone(), JsonTree::Object(published));
    }
    if !kind.is_virtual {
        let list = || JsonTree::Parsed(list_schema(OpenApiVersion::V3, kind));
        schemas.entry(list_name(kind)).or_insert_with(list);
    }
}

/// Like [`object_schema`], but parses only the properties that publishing may change.
fn v3_object_schema(kind: &Kind) -> Option<JsonObject<'_>> {
    let ShallowSchema { keywords, properties: encoded } =
        serde_json::from_str(kind.open_api.as_deref()?).ok()?;
    let mut schema = Value::Object(keywords);
    let mut all_properties = JsonObject::new();
    for (name, property) in encoded {
        if may_change_in_v3(property.get()) {
            properties(&mut schema).insert(name, serde_json::from_str(property.get()).ok()?);
        } else {
            all_properties.insert(name, JsonTree::Encoded(Cow::Borrowed(property)));
        }
    }

    let mut published = object_schema(OpenApiVersion::V3, kind, schema);
    all_properties.extend(parsed_fields(std::mem::take(properties(&mut published))));

    let mut fields = parsed_fields(std::mem::take(published.as_object_mut()?));
    fields.insert("properties".to_owned(), JsonTree::Object(all_properties));
    Some(fields)
}

/// Whether an encoded schema may have a keyword on which [`publish_schema`] acts in v3.
fn may_change_in_v3(schema: &str) -> bool {
    let mut keywords = UNPUBLISHED_KEYWORDS.iter().chain(&[INT_OR_STRING, EMBEDDED_RESOURCE]);
    keywords.any(|keyword| schema.contains(&format!("{keyword}\"")))
}

/// Returns the named standard properties, such as `metadata`, borrowed from the built-in ConfigMap or
/// ConfigMapList definition.
fn standard_properties(spec_version: OpenApiVersion, definition: &str, names: &[&str]) -> Map<String, Value> {
    let Some(definition) = schema::builtin(kube_api_schema::Level::V1_35, definition) else {
        return Map::new();
    };
    property_schemas(spec_version, &definition, |name| names.contains(&name))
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
    });
    let names = ["apiVersion", "kind", "metadata"];
    schema["properties"] =
        standard_properties(spec_version, "io.k8s.api.core.v1.ConfigMapList", &names).into();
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
            if map.get(INT_OR_STRING) == Some(&Value::Bool(true)) && !map.contains_key("anyOf") {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn kind_with(property: &Value) -> Kind {
        let spec = json!({"type": "object", "properties": {"field": property}});
        let properties = json!({"metadata": {"type": "object"}, "spec": spec, "status": {"type": "object"}});
        let schema = json!({"type": "object", "required": ["spec"], "properties": properties});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
        let crd = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "widgets.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
                "versions": [version]},
        });
        Kind::from_crd(&crd).unwrap().remove(0)
    }

    #[test]
    fn openapi_v3_parses_only_the_properties_that_it_changes() {
        for (property, is_copied) in [
            (json!({"type": "string", "description": "For example, a \"name\".", "nullable": true}), true),
            (json!({"type": "string", "example": "a"}), false),
            (json!({"type": "string", "externalDocs": {"url": "https://example.com"}}), false),
            (json!({INT_OR_STRING: true}), false),
            (json!({"type": "object", EMBEDDED_RESOURCE: true, PRESERVE_UNKNOWN_FIELDS: true}), false),
        ] {
            let kind = kind_with(&property);
            let parsed = serde_json::from_str(kind.open_api.as_deref().unwrap()).unwrap();
            let expected = object_schema(OpenApiVersion::V3, &kind, parsed);

            let published = v3_object_schema(&kind).unwrap();
            assert_eq!(serde_json::to_string(&published).unwrap(), expected.to_string());

            let JsonTree::Object(properties) = &published["properties"] else { panic!("no properties") };
            assert_eq!(matches!(properties["spec"], JsonTree::Encoded(_)), is_copied, "{property}");
        }
    }
}
