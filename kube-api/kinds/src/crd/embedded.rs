//! Embedded resources (`x-kubernetes-embedded-resource`), whose `apiVersion`, `kind` and `metadata` follow
//! the rules for top-level objects.

use kube_api_schema::budget::errors::truncate_path;
use kube_api_schema::field::FieldError;
use kube_api_schema::schema;
use serde_json::Value;

use super::names::validate_kind_name;
use super::pruning::MAX_UNKNOWN_FIELDS;
use super::structural_schema::StructuralSchema;
use crate::labels;

/// Calls `visit` with every embedded resource and its path.
fn for_each_embedded(
    schema: &StructuralSchema,
    value: &mut Value,
    path: &str,
    visit: &mut dyn FnMut(&mut Value, &str),
) {
    match value {
        Value::Object(map) => {
            for (name, value) in map.iter_mut() {
                let Some(Some(child_schema)) = schema.child(name) else { continue };
                let dot = if path.is_empty() { "" } else { "." };
                let path = format!("{path}{dot}{name}");
                if child_schema.is_embedded && value.is_object() {
                    visit(value, &path);
                }
                for_each_embedded(child_schema, value, &path, visit);
            }
        }
        Value::Array(items) => {
            let Some(schema) = schema.items.as_deref() else { return };
            for (at, value) in items.iter_mut().enumerate() {
                let path = format!("{path}[{at}]");
                if schema.is_embedded && value.is_object() {
                    visit(value, &path);
                }
                for_each_embedded(schema, value, &path, visit);
            }
        }
        _ => {}
    }
}

/// Whether any schema below `schema` is an embedded resource. Relies on the children's `has_embedded` being set.
pub(super) fn has_embedded_descendant(schema: &StructuralSchema) -> bool {
    let is_or_has_embedded = |node: &StructuralSchema| node.is_embedded || node.has_embedded;
    let additional = match &schema.additional_properties {
        super::structural_schema::AdditionalProperties::Schema(schema) => is_or_has_embedded(schema),
        _ => false,
    };
    additional
        || schema.items.as_deref().is_some_and(is_or_has_embedded)
        || schema.properties.values().any(is_or_has_embedded)
}

/// Coerces the metadata of embedded resources to `ObjectMeta`, dropping malformed and unknown fields. Returns
/// the paths of the unknown fields.
pub(super) fn coerce_metadata(schema: &StructuralSchema, object: &mut Value) -> Vec<String> {
    let definition = schema.has_embedded.then(schema::object_meta);
    let Some(definition) = definition.flatten() else { return Vec::new() };
    let mut unknown = Vec::new();
    for_each_embedded(schema, object, "", &mut |embedded, path| {
        let Some(metadata) = embedded.get_mut("metadata") else { return };
        let found = definition
            .coerce_and_prune(metadata)
            .into_iter()
            .take(MAX_UNKNOWN_FIELDS.saturating_sub(unknown.len()));
        unknown.extend(found.map(|field| format!("{}.metadata.{field}", truncate_path(path))));
    });
    unknown
}

/// Validates the `apiVersion`, `kind` and `metadata` of embedded resources.
pub(crate) fn validate(schema: &StructuralSchema, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if schema.has_embedded {
        for_each_embedded(schema, &mut object.clone(), "", &mut |embedded, path| {
            errors.extend(validate_embedded(embedded, path))
        });
    }
    errors
}

fn validate_embedded(object: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for key in ["apiVersion", "kind"] {
        let field_path = format!("{path}.{key}");
        match object.get(key) {
            None => errors.push(FieldError::required(field_path, "")),
            Some(Value::String(text)) if text.is_empty() => {
                errors.push(FieldError::invalid(field_path, "", "must not be empty"));
            }
            Some(Value::String(kind)) if key == "kind" => {
                errors.extend(
                    validate_kind_name(kind)
                        .map(|detail| FieldError::invalid(field_path, kind.as_str(), detail)),
                );
            }
            Some(Value::String(_)) => {}
            Some(other) => errors.push(FieldError::invalid(field_path, other.clone(), "must be a string")),
        }
    }
    let of = |key: &str| object.get("metadata").and_then(|metadata| metadata.get(key));
    errors.extend(labels::validate_labels(of("labels"), &format!("{path}.metadata.labels")));
    errors.extend(labels::validate_annotations(of("annotations"), &format!("{path}.metadata.annotations")));
    errors
}
