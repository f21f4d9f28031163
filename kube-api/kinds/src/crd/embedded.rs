//! Objects within objects (`x-kubernetes-embedded-resource`): what every object has is as it is everywhere.

use kube_api_schema::budget::errors::shortened;
use kube_api_schema::field::FieldError;
use kube_api_schema::schema;
use serde_json::Value;

use super::names::mixed_case;
use super::node::Node;
use super::shape::MAX_UNKNOWN;
use crate::kinds::metadata;

/// Calls `look` with every embedded object and its path.
fn each(schema: &Node, value: &mut Value, path: &str, look: &mut dyn FnMut(&mut Value, &str)) {
    match value {
        Value::Object(map) => {
            for (name, value) in map.iter_mut() {
                let Some(Some(known)) = schema.child(name) else { continue };
                let dot = if path.is_empty() { "" } else { "." };
                let path = format!("{path}{dot}{name}");
                if known.is_embedded && value.is_object() {
                    look(value, &path);
                }
                each(known, value, &path, look);
            }
        }
        Value::Array(items) => {
            let Some(schema) = schema.items.as_deref() else { return };
            for (at, value) in items.iter_mut().enumerate() {
                let path = format!("{path}[{at}]");
                if schema.is_embedded && value.is_object() {
                    look(value, &path);
                }
                each(schema, value, &path, look);
            }
        }
        _ => {}
    }
}

/// Whether there are any below a node, whose children know that of themselves.
pub(super) fn has_any(schema: &Node) -> bool {
    let is_one = |node: &Node| node.is_embedded || node.has_embedded;
    let additional = match &schema.additional {
        super::node::Additional::Schema(schema) => is_one(schema),
        _ => false,
    };
    additional || schema.items.as_deref().is_some_and(is_one) || schema.properties.values().any(is_one)
}

/// Brings the metadata of embedded objects into their shape; what does not fit goes. Returns where the unknown fields were.
pub(super) fn mend(schema: &Node, object: &mut Value) -> Vec<String> {
    let definition =
        schema.has_embedded.then(|| schema::builtin("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"));
    let Some(definition) = definition.flatten() else { return Vec::new() };
    let mut unknown = Vec::new();
    each(schema, object, "", &mut |embedded, path| {
        let Some(metadata) = embedded.get_mut("metadata") else { return };
        let found =
            definition.mend_and_prune(metadata).into_iter().take(MAX_UNKNOWN.saturating_sub(unknown.len()));
        unknown.extend(found.map(|field| format!("{}.metadata.{field}", shortened(path))));
    });
    unknown
}

/// What is wrong with embedded objects, their own schemas aside.
pub(super) fn validate(schema: &Node, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if schema.has_embedded {
        each(schema, &mut object.clone(), "", &mut |embedded, path| {
            errors.extend(complaints(embedded, path))
        });
    }
    errors
}

fn complaints(object: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for key in ["apiVersion", "kind"] {
        let place = format!("{path}.{key}");
        match object.get(key) {
            None => errors.push(FieldError::required(place, "")),
            Some(Value::String(text)) if text.is_empty() => {
                errors.push(FieldError::invalid(place, "", "must not be empty"));
            }
            Some(Value::String(kind)) if key == "kind" => {
                errors
                    .extend(mixed_case(kind).map(|detail| FieldError::invalid(place, kind.as_str(), detail)));
            }
            Some(Value::String(_)) => {}
            Some(other) => errors.push(FieldError::invalid(place, other.clone(), "must be a string")),
        }
    }
    let of = |key: &str| object.get("metadata").and_then(|metadata| metadata.get(key));
    errors.extend(metadata::labels(of("labels"), &format!("{path}.metadata.labels")));
    errors.extend(metadata::annotations(of("annotations"), &format!("{path}.metadata.annotations")));
    errors
}
