//! Validates `ObjectMeta`, which all kinds share.

use std::collections::BTreeSet;

use kube_api_schema::budget::errors::is_exhausted;
use kube_api_schema::field::FieldError;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::Value;

use super::Kind;
pub use crate::labels::{validate_annotations, validate_labels};

pub(super) fn generation(object: &Value) -> Option<i64> {
    object.at("/metadata/generation").and_then(Value::as_i64)
}

pub(super) fn set_generation(object: &mut Value, generation: Option<i64>) {
    let Some(Value::Object(metadata)) = object.get_mut("metadata") else { return };
    match generation {
        Some(generation) => metadata.insert("generation".to_owned(), generation.into()),
        None => metadata.remove("generation"),
    };
}

/// Restores the metadata fields that a status update may not change.
pub(super) fn restore_for_status_update(kind: &Kind, new: &mut Value, old: &Value) {
    let Some(Value::Object(metadata)) = new.get_mut("metadata") else { return };
    let old_metadata = old.get("metadata");
    let owners = (!status_can_change_owners(kind)).then_some("ownerReferences");
    for key in ["generation", "deletionTimestamp", "deletionGracePeriodSeconds"].into_iter().chain(owners) {
        match old_metadata.and_then(|m| m.get(key)) {
            Some(value) => metadata.insert(key.to_owned(), value.clone()),
            None => metadata.remove(key),
        };
    }
}

fn status_can_change_owners(kind: &Kind) -> bool {
    let group: &str = &kind.group;
    let name: &str = &kind.kind;
    match group {
        // Kubelets write these statuses, and a missing owner makes the garbage collector delete the object.
        "" => !matches!(name, "Pod" | "Node" | "PersistentVolumeClaim"),
        "apps" | "autoscaling" | "batch" | "policy" => true,
        "certificates.k8s.io" => name == "CertificateSigningRequest",
        "networking.k8s.io" => name == "Ingress",
        _ => false,
    }
}

fn text<'v>(metadata: &'v Value, key: &str) -> &'v str {
    metadata.get(key).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn validate(kind: &Kind, object: &Value) -> Vec<FieldError> {
    let metadata = object.get("metadata").unwrap_or(&Value::Null);
    let mut errors = Vec::new();
    let generate_name = text(metadata, "generateName");
    if !generate_name.is_empty() {
        let messages = kind.name_rule.validate(generate_name, true);
        errors.extend(
            messages.into_iter().map(|c| FieldError::invalid("metadata.generateName", generate_name, c)),
        );
    }
    let name = text(metadata, "name");
    if name.is_empty() {
        errors.push(FieldError::required("metadata.name", "name or generateName is required"));
    }
    let messages = if name.is_empty() { Vec::new() } else { kind.name_rule.validate(name, false) };
    errors.extend(messages.into_iter().map(|c| FieldError::invalid("metadata.name", name, c)));
    errors.extend(validate_namespace(kind, text(metadata, "namespace")));
    errors.extend(validate_common(metadata));
    errors
}

fn validate_namespace(kind: &Kind, namespace: &str) -> Vec<FieldError> {
    let path = "metadata.namespace";
    match (kind.is_namespaced(), namespace.is_empty()) {
        (true, true) => vec![FieldError::required(path, "")],
        (false, false) => vec![FieldError::forbidden(path, "not allowed on this type")],
        (false, true) => Vec::new(),
        (true, false) => {
            let messages = names::dns1123_label(namespace).into_iter();
            messages.map(|c| FieldError::invalid(path, namespace, c)).collect()
        }
    }
}

/// Validates the metadata fields that are checked on both create and update.
fn validate_common(metadata: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if let Some(generation) = metadata.get("generation").and_then(Value::as_i64).filter(|g| *g < 0) {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid("metadata.generation", generation, detail));
    }
    errors.extend(validate_labels(metadata.get("labels"), "metadata.labels"));
    errors.extend(validate_annotations(metadata.get("annotations"), "metadata.annotations"));
    errors.extend(validate_owner_references(metadata.get("ownerReferences")));
    errors.extend(validate_finalizers(metadata));
    errors
}

fn validate_owner_references(references: Option<&Value>) -> Vec<FieldError> {
    const PATH: &str = "metadata.ownerReferences";
    let list = references.and_then(Value::as_array);
    let mut errors = Vec::new();
    let mut controller: Option<&Value> = None;
    for reference in list.into_iter().flatten().take_while(|_| !is_exhausted()) {
        errors.extend(validate_owner_reference(reference, PATH));
        if reference.get("controller") != Some(&Value::Bool(true)) {
            continue;
        }
        if let Some(first) = controller {
            let [first, this] =
                [first, reference].map(|of| format!("{}/{}", text(of, "kind"), text(of, "name")));
            let detail = format!(
                "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {this}"
            );
            errors.push(FieldError::invalid(PATH, references.cloned().unwrap_or_default(), detail));
        } else {
            controller = Some(reference);
        }
    }
    errors
}

fn validate_owner_reference(reference: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, detail) in [
        ("apiVersion", "version must not be empty"),
        ("kind", "must not be empty"),
        ("name", "must not be empty"),
        ("uid", "must not be empty"),
    ] {
        let given = text(reference, key);
        if given.is_empty()
            || (key == "apiVersion" && (given.ends_with('/') || given.matches('/').count() > 1))
        {
            errors.push(FieldError::invalid(format!("{path}.{key}"), given, detail));
        }
    }
    if text(reference, "apiVersion") == "v1" && text(reference, "kind") == "Event" {
        let detail = "/v1, Kind=Event is disallowed from being an owner";
        errors.push(FieldError::invalid(path, reference.clone(), detail));
    }
    errors
}

fn strings<'v>(metadata: &'v Value, key: &str) -> BTreeSet<&'v str> {
    metadata.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

fn validate_finalizers(metadata: &Value) -> Vec<FieldError> {
    const PATH: &str = "metadata.finalizers";
    let mut errors = Vec::new();
    let list = strings(metadata, "finalizers");
    for finalizer in list.iter().take_while(|_| !is_exhausted()) {
        let messages = names::label_key(finalizer);
        errors.extend(messages.into_iter().map(|c| FieldError::invalid(PATH, *finalizer, c)));
    }
    if list.contains("orphan") && list.contains("foregroundDeletion") {
        let value = metadata.get("finalizers").cloned().unwrap_or_default();
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(PATH, value, detail));
    }
    errors
}

const IMMUTABLE_METADATA_FIELDS: [&str; 6] =
    ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"];

pub(super) fn validate_update(_kind: &Kind, new: &Value, old: &Value) -> Vec<FieldError> {
    let empty = Value::Null;
    let metadata = new.get("metadata").unwrap_or(&empty);
    let old_metadata = old.get("metadata").unwrap_or(&empty);
    let mut errors = Vec::new();
    if old_metadata.get("deletionTimestamp").is_some_and(|t| !t.is_null()) {
        errors.extend(validate_no_new_finalizers(metadata, old_metadata));
    }
    if text(metadata, "resourceVersion").is_empty() {
        let detail = "must be specified for an update";
        errors.push(FieldError::invalid("metadata.resourceVersion", "", detail));
    }
    if let (Some(new_value), Some(old_value)) = (generation(new), generation(old))
        && new_value < old_value
    {
        errors.push(FieldError::invalid("metadata.generation", new_value, "must not be decremented"));
    }
    for key in IMMUTABLE_METADATA_FIELDS {
        let new_value = metadata.get(key);
        let old_value = old_metadata.get(key);
        if new_value.filter(|v| !v.is_null()) != old_value.filter(|v| !v.is_null()) {
            let value = new_value.cloned().unwrap_or_default();
            errors.push(FieldError::invalid(format!("metadata.{key}"), value, "field is immutable"));
        }
    }
    errors.extend(validate_common(metadata));
    errors
}

fn validate_no_new_finalizers(metadata: &Value, old_metadata: &Value) -> Option<FieldError> {
    let new_value = strings(metadata, "finalizers");
    let old_value = strings(old_metadata, "finalizers");
    let added: Vec<String> = new_value.difference(&old_value).map(|f| format!("{f:?}")).collect();
    (!added.is_empty()).then(|| {
        FieldError::forbidden(
            "metadata.finalizers",
            format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                added.join(", ")
            ),
        )
    })
}
