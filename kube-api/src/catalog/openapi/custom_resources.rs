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
        schemas
            .entry(list_name(kind))
            .or_insert_with(|| JsonTree::Parsed(list_schema(OpenApiVersion::V3, kind)));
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
        "description": format!("{} is a list of {}", kind.list_kind(), kind.kind),
        "type": "object",
        "required": ["items"],
    });
    let names = ["apiVersion", "kind", "metadata"];
    schema["properties"] =
        standard_properties(spec_version, "io.k8s.api.core.v1.ConfigMapList", &names).into();
    schema["properties"]["items"] = json!({
        "type": "array",
        "items": spec_version.reference(&kind.schema.name),
        "description": format!("List of {}.", kind.plural),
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
            if is_set(map, INT_OR_STRING) && !map.contains_key("anyOf") {
                map.insert("anyOf".to_owned(), json!([{"type": "integer"}, {"type": "string"}]));
            }
        }
    }

    for keyword in ["items", "additionalProperties"] {
        if let Some(nested) = map.get_mut(keyword) {
            publish_schema(spec_version, nested);
        }
    }
    if let Some(Value::Object(properties)) = map.get_mut("properties") {
        for property in properties.values_mut() {
            publish_schema(spec_version, property);
        }
    }

    // With v2, kubectl would reject the preserved fields if any properties were listed.
    let must_omit_properties = spec_version == OpenApiVersion::V2 && is_set(map, PRESERVE_UNKNOWN_FIELDS);
    if is_set(map, EMBEDDED_RESOURCE) && !must_omit_properties {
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
    let preserves_unknown = is_set(map, PRESERVE_UNKNOWN_FIELDS);
    remove_keywords(map, &["allOf", "oneOf", "anyOf", "not"]);
    if is_set(map, "nullable") {
        remove_keywords(map, &["type", "nullable", "items", "properties"]);
    }
    if preserves_unknown {
        remove_keywords(map, &["items", "properties"]);
    }

    let ty = map.get("type").and_then(Value::as_str).unwrap_or_default();
    if (ty == "array" && !map.contains_key("items")) || (ty == "object" && preserves_unknown) {
        map.remove("type");
    }

    // OpenAPI v2 cannot express that a required field may be null, so such a field becomes optional.
    let has_nullable_values = map.get("additionalProperties").is_some_and(is_nullable);
    let properties = map.get("properties").cloned().unwrap_or_default();
    if let Some(Value::Array(required)) = map.get_mut("required") {
        required.retain(|name| {
            let property = name.as_str().and_then(|name| properties.get(name));
            !has_nullable_values && !property.is_some_and(is_nullable)
        });
        if required.is_empty() {
            map.remove("required");
        }
    }
}

fn is_set(schema: &Map<String, Value>, keyword: &str) -> bool {
    schema.get(keyword) == Some(&Value::Bool(true))
}

fn is_nullable(schema: &Value) -> bool {
    schema["nullable"] == true
}

fn remove_keywords(schema: &mut Map<String, Value>, keywords: &[&str]) {
    for keyword in keywords {
        schema.remove(*keyword);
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
