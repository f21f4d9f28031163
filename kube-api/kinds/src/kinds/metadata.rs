//! Validates `ObjectMeta`, which all kinds share.

use std::collections::BTreeSet;

use kube_api_schema::budget::errors::is_exhausted;
use kube_api_schema::field::FieldError;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::{Map, Value};

use super::Kind;
pub use crate::labels::{validate_annotations, validate_labels};

const FINALIZERS_PATH: &str = "metadata.finalizers";
const OWNERS_PATH: &str = "metadata.ownerReferences";

const IMMUTABLE_METADATA_FIELDS: [&str; 6] =
    ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"];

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
    let old_metadata = &old["metadata"];

    for key in ["generation", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        restore(metadata, old_metadata, key);
    }
    if !status_can_change_owners(kind) {
        restore(metadata, old_metadata, "ownerReferences");
    }
}

fn restore(metadata: &mut Map<String, Value>, old_metadata: &Value, key: &str) {
    match old_metadata.get(key) {
        Some(value) => metadata.insert(key.to_owned(), value.clone()),
        None => metadata.remove(key),
    };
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

/// Validates the metadata of a new object.
pub(super) fn validate(kind: &Kind, object: &Value) -> Vec<FieldError> {
    let metadata = &object["metadata"];
    let mut errors = Vec::new();

    let generate_name = text(metadata, "generateName");
    if !generate_name.is_empty() {
        for message in kind.name_rule.validate(generate_name, true) {
            errors.push(FieldError::invalid("metadata.generateName", generate_name, message));
        }
    }

    let name = text(metadata, "name");
    if name.is_empty() {
        errors.push(FieldError::required("metadata.name", "name or generateName is required"));
    } else {
        for message in kind.name_rule.validate(name, false) {
            errors.push(FieldError::invalid("metadata.name", name, message));
        }
    }

    validate_namespace(kind, text(metadata, "namespace"), &mut errors);
    validate_common(metadata, &mut errors);
    errors
}

/// Validates the metadata of an update from `old` to `new`.
pub(super) fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let metadata = &new["metadata"];
    let old_metadata = &old["metadata"];
    let mut errors = Vec::new();

    if !old_metadata["deletionTimestamp"].is_null() {
        validate_no_new_finalizers(metadata, old_metadata, &mut errors);
    }

    if text(metadata, "resourceVersion").is_empty() {
        let detail = "must be specified for an update";
        errors.push(FieldError::invalid("metadata.resourceVersion", "", detail));
    }

    if let (Some(new_generation), Some(old_generation)) = (generation(new), generation(old))
        && new_generation < old_generation
    {
        errors.push(FieldError::invalid("metadata.generation", new_generation, "must not be decremented"));
    }

    for key in IMMUTABLE_METADATA_FIELDS {
        let value = &metadata[key];
        if *value != old_metadata[key] {
            errors.push(FieldError::invalid(format!("metadata.{key}"), value.clone(), "field is immutable"));
        }
    }

    validate_common(metadata, &mut errors);
    errors
}

fn validate_namespace(kind: &Kind, namespace: &str, errors: &mut Vec<FieldError>) {
    const PATH: &str = "metadata.namespace";

    if !kind.is_namespaced() {
        if !namespace.is_empty() {
            errors.push(FieldError::forbidden(PATH, "not allowed on this type"));
        }
    } else if namespace.is_empty() {
        errors.push(FieldError::required(PATH, ""));
    } else {
        for message in names::dns1123_label(namespace) {
            errors.push(FieldError::invalid(PATH, namespace, message));
        }
    }
}

/// Validates the metadata fields that are checked on both create and update.
fn validate_common(metadata: &Value, errors: &mut Vec<FieldError>) {
    if let Some(generation) = metadata["generation"].as_i64()
        && generation < 0
    {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid("metadata.generation", generation, detail));
    }

    errors.extend(validate_labels(metadata.get("labels"), "metadata.labels"));
    errors.extend(validate_annotations(metadata.get("annotations"), "metadata.annotations"));
    if let Value::Array(references) = &metadata["ownerReferences"] {
        validate_owner_references(references, errors);
    }
    validate_finalizers(metadata, errors);
}

fn validate_owner_references(references: &[Value], errors: &mut Vec<FieldError>) {
    let mut controller: Option<&Value> = None;
    for reference in references {
        // Each error about a second controller quotes the whole list, so stop once the budget for errors is spent.
        if is_exhausted() {
            break;
        }

        validate_owner_reference(reference, errors);
        if reference["controller"] != true {
            continue;
        }

        let Some(first) = controller else {
            controller = Some(reference);
            continue;
        };
        let detail = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for {} and {}",
            kind_and_name(first),
            kind_and_name(reference),
        );
        errors.push(FieldError::invalid(OWNERS_PATH, references.to_vec(), detail));
    }
}

fn kind_and_name(reference: &Value) -> String {
    format!("{}/{}", text(reference, "kind"), text(reference, "name"))
}

fn validate_owner_reference(reference: &Value, errors: &mut Vec<FieldError>) {
    let api_version = text(reference, "apiVersion");
    let is_malformed = api_version.ends_with('/') || api_version.matches('/').count() > 1;
    if api_version.is_empty() || is_malformed {
        let path = format!("{OWNERS_PATH}.apiVersion");
        errors.push(FieldError::invalid(path, api_version, "version must not be empty"));
    }

    for key in ["kind", "name", "uid"] {
        if text(reference, key).is_empty() {
            errors.push(FieldError::invalid(format!("{OWNERS_PATH}.{key}"), "", "must not be empty"));
        }
    }

    if api_version == "v1" && text(reference, "kind") == "Event" {
        let detail = "/v1, Kind=Event is disallowed from being an owner";
        errors.push(FieldError::invalid(OWNERS_PATH, reference.clone(), detail));
    }
}

fn validate_finalizers(metadata: &Value, errors: &mut Vec<FieldError>) {
    let finalizers = finalizers(metadata);
    for finalizer in &finalizers {
        if is_exhausted() {
            break;
        }
        for message in names::label_key(finalizer) {
            errors.push(FieldError::invalid(FINALIZERS_PATH, *finalizer, message));
        }
    }

    if finalizers.contains("orphan") && finalizers.contains("foregroundDeletion") {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(FINALIZERS_PATH, metadata["finalizers"].clone(), detail));
    }
}

fn validate_no_new_finalizers(metadata: &Value, old_metadata: &Value, errors: &mut Vec<FieldError>) {
    let new = finalizers(metadata);
    let old = finalizers(old_metadata);
    let added: Vec<String> = new.difference(&old).map(|name| format!("{name:?}")).collect();
    if added.is_empty() {
        return;
    }

    let detail = format!(
        "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
        added.join(", ")
    );
    errors.push(FieldError::forbidden(FINALIZERS_PATH, detail));
}

fn finalizers(metadata: &Value) -> BTreeSet<&str> {
    metadata["finalizers"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn text<'v>(metadata: &'v Value, key: &str) -> &'v str {
    metadata[key].as_str().unwrap_or_default()
}
