//! Accessors for the metadata of objects of any kind.
//!
//! The input, admission and the controllers exchange objects as JSON, since these have many kinds and may be invalid.
//! Code that needs more than their metadata decodes them to k8s-openapi's types.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

pub(super) use crate::check::object::{group_kind, kind, name};

/// The fields of the metadata that an API server sets.
const SERVER_FIELDS: [&str; 5] =
    ["uid", "resourceVersion", "creationTimestamp", "deletionTimestamp", "managedFields"];

pub(super) fn namespace(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// Returns `Kind namespace/name`.
pub(super) fn title(object: &Value) -> String {
    format!("{} {}/{}", kind(object), namespace(object), name(object))
}

/// Returns the labels, or none if they are malformed.
pub(super) fn labels(object: &Value) -> BTreeMap<String, String> {
    kube_ctrl_json::from_value(&object["metadata"]["labels"]).unwrap_or_default()
}

/// Returns whether the object comes from a cluster, as opposed to a manifest.
pub(super) fn is_stored(object: &Value) -> bool {
    object["metadata"]["resourceVersion"].as_str().is_some_and(|version| !version.is_empty())
}

pub(super) fn has_uid(object: &Value) -> bool {
    !object["metadata"]["uid"].is_null()
}

pub(super) fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

pub(super) fn set_name(object: &mut Value, name: &str) {
    object["metadata"]["name"] = name.into();
}

pub(super) fn remove_namespace(object: &mut Value) {
    remove_metadata(object, "namespace");
}

pub(super) fn remove_resource_version(object: &mut Value) {
    remove_metadata(object, "resourceVersion");
}

/// Removes what a server has added, so that the object can be created again.
pub(super) fn remove_server_fields(object: &mut Value) {
    for field in SERVER_FIELDS {
        remove_metadata(object, field);
    }
    if let Value::Object(fields) = object {
        fields.remove("status");
    }
}

/// Gives an empty value to each annotation that has none. YAML reads it as null, which k8s-openapi does not decode.
pub(super) fn fill_null_annotations(object: &mut Value) {
    let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") else { return };
    for value in annotations.values_mut() {
        if value.is_null() {
            *value = "".into();
        }
    }
}

/// Converts one of k8s-openapi's types to JSON, which cannot fail since all their keys are strings.
///
/// It goes by way of text, because `serde_json::to_value` would compile a second encoder for each type.
pub(super) fn encode(object: &impl Serialize) -> Value {
    kube_ctrl_json::to_string(object).and_then(|text| kube_ctrl_json::from_str(&text)).unwrap_or_default()
}

fn remove_metadata(object: &mut Value, field: &str) {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove(field);
    }
}
