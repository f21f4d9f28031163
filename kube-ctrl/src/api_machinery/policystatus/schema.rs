//! Derives the CEL types of objects from the API server's OpenAPI v3 documents.

use crate::error::{Error, Result};
use kube::Client;
use kube::core::GroupVersionKind;
use kube_api_cel::Type;
use serde_json::{Map, Value, json};

/// The maximum nesting depth to which schemas are resolved, since a schema may refer to itself.
const MAX_DEPTH: usize = 40;

/// Fetches the CEL type of a kind. Returns `None` if the API server publishes no schema for it.
pub(super) async fn fetch_type(client: &Client, kind: &GroupVersionKind) -> Result<Option<Type>> {
    let prefix = if kind.group.is_empty() { "api" } else { "apis" };
    let request = http::Request::get(format!("/openapi/v3/{prefix}/{}", kind.api_version()))
        .body(Vec::new())
        .map_err(|error| Error::Unavailable(kube::Error::HttpError(error)))?;

    match client.request::<Value>(request).await.map_err(Error::from) {
        Ok(document) => Ok(type_from_document(&document, kind)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the CEL type of a kind from an OpenAPI document.
pub(super) fn type_from_document(document: &Value, kind: &GroupVersionKind) -> Option<Type> {
    let schemas = document.pointer("/components/schemas")?.as_object()?;
    let name = json!({"group": kind.group, "version": kind.version, "kind": kind.kind});
    let schema = schemas.values().find(|schema| {
        let names = schema.get("x-kubernetes-group-version-kind").and_then(Value::as_array);
        names.is_some_and(|names| names.contains(&name))
    })?;
    Type::of_schema(&resolve_refs(schemas, schema, 0), true)
}

/// Inlines a schema's `$ref`s. Schemas beyond `MAX_DEPTH`, untyped schemas and unions become dynamic.
fn resolve_refs(schemas: &Map<String, Value>, schema: &Value, depth: usize) -> Value {
    if depth >= MAX_DEPTH {
        return dynamic_schema();
    }
    let Some(fields) = schema.as_object() else { return dynamic_schema() };

    if let Some(name) = referenced_name(schema) {
        return match schemas.get(name) {
            Some(referenced) => resolve_refs(schemas, referenced, depth + 1),
            None => dynamic_schema(),
        };
    }
    if fields.contains_key("oneOf") || fields.contains_key("anyOf") || !fields.contains_key("type") {
        return dynamic_schema();
    }

    let mut resolved = Map::new();
    for (key, value) in fields {
        let value = match (key.as_str(), value) {
            ("properties", Value::Object(properties)) => properties
                .iter()
                .map(|(name, property)| (name.clone(), resolve_refs(schemas, property, depth + 1)))
                .collect(),
            ("items" | "additionalProperties", Value::Object(_)) => resolve_refs(schemas, value, depth + 1),
            _ => value.clone(),
        };
        resolved.insert(key.clone(), value);
    }
    Value::Object(resolved)
}

/// Returns the name of the schema that `schema` refers to.
fn referenced_name(schema: &Value) -> Option<&str> {
    // A reference that has siblings, such as a default, is wrapped in `allOf`.
    let reference = schema.get("allOf").and_then(|all| all.get(0)).unwrap_or(schema);
    reference.get("$ref")?.as_str()?.rsplit('/').next()
}

/// Returns a schema whose CEL type is `dyn`.
fn dynamic_schema() -> Value {
    json!({"x-kubernetes-int-or-string": true})
}
