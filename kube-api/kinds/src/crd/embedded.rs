//! Embedded resources (`x-kubernetes-embedded-resource`), whose `apiVersion`, `kind` and `metadata` follow
//! the rules for top-level objects.

use kube_api_schema::budget::errors::truncate_path;
use kube_api_schema::field::FieldError;
use kube_api_schema::schema;
use serde_json::Value;

use super::names::validate_kind_name;
use super::pruning::MAX_UNKNOWN_FIELDS;
use super::structural_schema::{AdditionalProperties, StructuralSchema};
use crate::labels;

/// Validates the `apiVersion`, `kind` and `metadata` of embedded resources.
pub(crate) fn validate(schema: &StructuralSchema, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if schema.has_embedded {
        for_each_embedded(schema, &mut object.clone(), "", &mut |embedded, path| {
            validate_embedded(embedded, path, &mut errors);
        });
    }
    errors
}

/// Coerces the metadata of embedded resources to `ObjectMeta`, dropping malformed and unknown fields. Returns
/// the paths of the unknown fields.
pub(super) fn coerce_metadata(schema: &StructuralSchema, object: &mut Value) -> Vec<String> {
    if !schema.has_embedded {
        return Vec::new();
    }
    let Some(object_meta) = schema::object_meta() else { return Vec::new() };

    let mut unknown = Vec::new();
    for_each_embedded(schema, object, "", &mut |embedded, path| {
        let Some(metadata) = embedded.get_mut("metadata") else { return };
        let pruned = object_meta.coerce_and_prune(metadata);

        let room = MAX_UNKNOWN_FIELDS.saturating_sub(unknown.len());
        for field in pruned.into_iter().take(room) {
            unknown.push(format!("{}.metadata.{field}", truncate_path(path)));
        }
    });
    unknown
}

/// Whether any schema below `schema` is an embedded resource. Relies on the children's `has_embedded` being set.
pub(super) fn has_embedded_descendant(schema: &StructuralSchema) -> bool {
    if let AdditionalProperties::Schema(additional) = &schema.additional_properties
        && is_or_has_embedded(additional)
    {
        return true;
    }
    schema.items.as_deref().is_some_and(is_or_has_embedded)
        || schema.properties.values().any(is_or_has_embedded)
}

fn is_or_has_embedded(schema: &StructuralSchema) -> bool {
    schema.is_embedded || schema.has_embedded
}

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
                let Some(child_schema) = schema.field_schema(name) else { continue };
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

fn validate_embedded(object: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for key in ["apiVersion", "kind"] {
        let field_path = format!("{path}.{key}");
        match object.get(key) {
            None => errors.push(FieldError::required(field_path, "")),
            Some(Value::String(text)) => {
                if text.is_empty() {
                    errors.push(FieldError::invalid(field_path, "", "must not be empty"));
                } else if key == "kind"
                    && let Some(detail) = validate_kind_name(text)
                {
                    errors.push(FieldError::invalid(field_path, text.as_str(), detail));
                }
            }
            Some(other) => errors.push(FieldError::invalid(field_path, other.clone(), "must be a string")),
        }
    }

    let metadata = &object["metadata"];
    let labels_path = format!("{path}.metadata.labels");
    errors.extend(labels::validate_labels(metadata.get("labels"), &labels_path));
    let annotations_path = format!("{path}.metadata.annotations");
    errors.extend(labels::validate_annotations(metadata.get("annotations"), &annotations_path));
}
