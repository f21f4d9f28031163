//! Derives the CEL types of objects from the API server's OpenAPI v3 documents.

use crate::error::{Error, Result};
use kube::Client;
use kube_api_cel::Type;
use serde_json::{Map, Value, json};

/// The maximum nesting depth to which schemas are resolved.
const MAX_DEPTH: usize = 40;

/// Fetches the CEL type of a kind. Returns `None` if the API server publishes no schema for it.
pub(super) async fn fetch_type(
    client: &Client,
    group: &str,
    version: &str,
    kind: &str,
) -> Result<Option<Type>> {
    let path = if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") };
    let request = http::Request::get(format!("/openapi/v3/{path}")).body(Vec::new());
    let request = request.map_err(|error| Error::Unavailable(kube::Error::HttpError(error)))?;
    match client.request::<Value>(request).await.map_err(Error::from) {
        Ok(document) => Ok(type_from_document(&document, [group, version, kind])),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the CEL type of a kind from an OpenAPI document.
pub(super) fn type_from_document(document: &Value, [group, version, kind]: [&str; 3]) -> Option<Type> {
    let schemas = document.pointer("/components/schemas")?.as_object()?;
    let name = json!({"group": group, "version": version, "kind": kind});
    let is_match = |schema: &&Value| {
        let names = schema.get("x-kubernetes-group-version-kind").and_then(Value::as_array);
        names.is_some_and(|names| names.contains(&name))
    };
    Type::of_schema(&resolve_refs(schemas, schemas.values().find(is_match)?, 0), true)
}

/// Inlines a schema's `$ref`s. Schemas beyond `MAX_DEPTH`, untyped schemas and unions become dynamic.
fn resolve_refs(schemas: &Map<String, Value>, schema: &Value, depth: usize) -> Value {
    let dynamic = || json!({"x-kubernetes-int-or-string": true});
    let Some(fields) = schema.as_object().filter(|_| depth < MAX_DEPTH) else { return dynamic() };
    let part = fields.get("allOf").and_then(|all| all.get(0)).unwrap_or(schema);
    if let Some(name) = part.get("$ref").and_then(Value::as_str).and_then(|path| path.rsplit('/').next()) {
        return schemas.get(name).map_or_else(dynamic, |schema| resolve_refs(schemas, schema, depth + 1));
    }
    if fields.contains_key("oneOf") || fields.contains_key("anyOf") || !fields.contains_key("type") {
        return dynamic();
    }
    let resolve_field = |(key, value): (&String, &Value)| {
        let value = match (key.as_str(), value) {
            ("properties", Value::Object(properties)) => properties
                .iter()
                .map(|(name, property)| (name.clone(), resolve_refs(schemas, property, depth + 1)))
                .collect(),
            ("items" | "additionalProperties", Value::Object(_)) => resolve_refs(schemas, value, depth + 1),
            _ => value.clone(),
        };
        (key.clone(), value)
    };
    Value::Object(fields.iter().map(resolve_field).collect())
}
