//! Validates PersistentVolumeClaims.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value, json};

use super::check::FieldConstraint::{
    ForbidChange, Format, Immutable, Include, OneOfIfSet, ReportAs, Required, Update, When, With,
};
use super::pod_update::restore_field;
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, FieldRule, JsonLookupExt, has, items,
    label_selector, names, parse_quantity, selector, text,
};
use crate::kinds::metadata;

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// The JSON pointer to the requested size in a PVC spec.
const STORAGE_REQUEST: &str = "/resources/requests/storage";
const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
pub(super) const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];

pub(super) const CLAIM: &[FieldRule] = &[
    ("spec", With(validate_claim_spec)),
    ("", Update(validate_claim_update)),
    ("spec", ReportAs("", &Include(&[("volumeMode", Immutable)]))),
    ("", When(|claim| has(&claim["status"], "currentVolumeAttributesClassName"), KEEPS_ATTRIBUTES_CLASS)),
];

const KEEPS_ATTRIBUTES_CLASS: &[FieldRule] = &[
    ("spec.volumeAttributesClassName", When(Value::is_null, &[("", FORBID_UPDATE_TO_NIL)])),
    ("spec.volumeAttributesClassName", When(|class| class == "", &[("", FORBID_UPDATE_TO_EMPTY)])),
];
const FORBID_UPDATE_TO_NIL: FieldConstraint =
    ForbidChange("update to nil is forbidden when status.currentVolumeAttributesClassName is not nil");
const FORBID_UPDATE_TO_EMPTY: FieldConstraint = ForbidChange(
    "update to empty string is forbidden when status.currentVolumeAttributesClassName is not nil",
);

static CLAIM_SPEC: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("accessModes", Required("at least 1 access mode is required")),
        ("selector", With(label_selector)),
        ("accessModes", With(validate_access_modes)),
        ("", With(validate_storage_request)),
        ("storageClassName", Format(names::dns1123_subdomain)),
        ("volumeMode", OneOfIfSet(VOLUME_MODES)),
        ("dataSource", With(validate_data_source)),
        ("dataSourceRef", With(validate_data_source)),
        ("", With(validate_data_sources_match)),
        ("volumeAttributesClassName", Format(names::dns1123_subdomain)),
    ])
});

/// Validates a PVC spec, in a PVC or in a template.
pub(super) fn validate_claim_spec(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let empty = json!({});
    CLAIM_SPEC.apply(errors, if spec.is_null() { &empty } else { spec }, path);
}

/// Validates the `volumeClaimTemplate` of a pod's ephemeral volume.
pub(super) fn validate_claim_template(errors: &mut ErrorList, template: &Value, path: &FieldPath<'_>) {
    validate_template_metadata(errors, &template["metadata"], &path.child("metadata"));
    validate_claim_spec(errors, &template["spec"], &path.child("spec"));
}

/// Validates a claim template's metadata, which may have only labels and annotations: the claim is named
/// after its pod.
pub(super) fn validate_template_metadata(errors: &mut ErrorList, given: &Value, path: &FieldPath<'_>) {
    for (field, value) in given.as_object().into_iter().flatten() {
        match field.as_str() {
            "labels" => selector::labels(errors, value, &path.child(field)),
            "annotations" => errors.0.extend(metadata::validate_annotations(Some(value), &path.child(field))),
            _ => errors.add(FieldError::forbidden(path.child(field), "cannot be set")),
        }
    }
}

fn validate_data_sources_match(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let (Some(old), Some(new)) = (spec.get("dataSource"), spec.get("dataSourceRef")) else { return };
    let same = ["apiGroup", "kind", "name"].iter().all(|key| old[*key] == new[*key]);
    errors.ensure(path, Map::new(), same, "must match dataSourceRef");
}

pub(super) fn validate_access_modes(errors: &mut ErrorList, modes: &Value, path: &FieldPath<'_>) {
    let Some(modes) = modes.as_array() else { return };

    let mut has_single_pod_mode = false;
    let mut has_other_mode = false;
    for mode in modes.iter().filter_map(Value::as_str) {
        if mode == "ReadWriteOncePod" {
            has_single_pod_mode = true;
        } else if ACCESS_MODES.contains(&mode) {
            has_other_mode = true;
        } else {
            errors.add(FieldError::not_supported(path, mode, ACCESS_MODES));
        }
    }

    if has_single_pod_mode && has_other_mode {
        errors.add(FieldError::forbidden(path, "may not use ReadWriteOncePod with other access modes"));
    }
}

fn validate_storage_request(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let path = path.child("resources[storage]");
    match spec.at(STORAGE_REQUEST) {
        None => errors.add(FieldError::required(path, "")),
        Some(size) => validate_positive_quantity(errors, size, &path),
    }
}

pub(super) fn validate_positive_quantity(errors: &mut ErrorList, size: &Value, path: &FieldPath<'_>) {
    if let Some(size) = parse_quantity(size).filter(|size| size.nanos() <= 0) {
        errors.add(FieldError::invalid(path, size.to_string(), "must be greater than zero"));
    }
}

fn validate_data_source(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    errors.required(source, path, "name");
    errors.required(source, path, "kind");
    let group = text(source, "apiGroup");
    let kind = text(source, "kind");
    if group.is_empty() && kind != "PersistentVolumeClaim" {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.add(FieldError::invalid(path, kind, detail));
    } else if !group.is_empty() {
        errors.check_format(path, "apiGroup", group, names::dns1123_subdomain);
    }
    let namespace = text(source, "namespace");
    if !namespace.is_empty() {
        errors.check_format(path, "namespace", namespace, names::dns1123_label);
    }
}

/// Validates a PVC update. The spec is immutable, except that `volumeName` can be set once and a bound claim
/// can be resized.
fn validate_claim_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    validate_class_annotation_update(&mut errors, new, old);

    let empty = json!({});
    let old_spec = old.get("spec").unwrap_or(&empty);
    if mask_mutable_fields(new, old) != *old_spec {
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName \
            for bound claims\n";
        errors.add(FieldError::forbidden("spec", detail));
    }

    // A request may shrink only while it stays above the size that the volume already has.
    let new_request = quantity_at(&new["spec"], STORAGE_REQUEST);
    let old_request = quantity_at(old_spec, STORAGE_REQUEST);
    let capacity = quantity_at(old, "/status/capacity/storage");
    if new_request < old_request && new_request <= capacity {
        let detail = "field can not be less than status.capacity";
        errors.add(FieldError::forbidden("spec.resources.requests.storage", detail));
    }
    errors.0
}

/// Returns the quantity at a JSON pointer, or zero if it is absent or malformed.
fn quantity_at(object: &Value, pointer: &str) -> Quantity {
    object.at(pointer).and_then(parse_quantity).unwrap_or(Quantity::from(0))
}

/// Returns the beta annotation that `storageClassName` replaces.
fn class_annotation(claim: &Value) -> Option<&str> {
    claim["metadata"]["annotations"][CLASS_ANNOTATION].as_str()
}

/// Returns the new `storageClassName`, if the old claim had none.
fn added_class<'v>(new: &'v Value, old: &Value) -> Option<&'v str> {
    if old["spec"].get("storageClassName").is_some() {
        return None;
    }
    new["spec"]["storageClassName"].as_str()
}

/// Validates that the beta annotation is unchanged, unless the update moves its value to `storageClassName`.
fn validate_class_annotation_update(errors: &mut ErrorList, new: &Value, old: &Value) {
    let new_annotation = class_annotation(new);
    let old_annotation = class_annotation(old);
    let has_moved = new_annotation.is_none() && added_class(new, old) == old_annotation;

    let new_class = new_annotation.unwrap_or_default();
    if !has_moved && new_class != old_annotation.unwrap_or_default() {
        let path = format!("metadata.annotations.{CLASS_ANNOTATION}");
        errors.add(FieldError::invalid(path, new_class, "field is immutable"));
    }
}

/// Returns the spec of the new claim with every mutable field reset to its old value.
fn mask_mutable_fields(new: &Value, old: &Value) -> Value {
    let mut masked = new.get("spec").cloned().unwrap_or_else(|| json!({}));
    let old_spec = &old["spec"];

    if text(old_spec, "volumeName").is_empty() {
        restore_field(&mut masked, old_spec, "volumeName");
    }

    // `storageClassName` can be set once, and may be migrated from the beta annotation.
    if let Some(class) = added_class(new, old)
        && class_annotation(old).is_none_or(|annotated| annotated == class)
    {
        restore_field(&mut masked, old_spec, "storageClassName");
    }

    if new["status"]["phase"] == "Bound" {
        restore_field(&mut masked, old_spec, "volumeAttributesClassName");
        if let Some(request) = masked.pointer_mut(STORAGE_REQUEST)
            && let Some(old_request) = old_spec.at(STORAGE_REQUEST)
        {
            *request = old_request.clone();
        }
    }
    masked
}

/// Returns the pod volumes that a StatefulSet's `volumeClaimTemplates` become, one per name.
pub(super) fn claim_template_volumes(spec: &Value) -> Vec<Value> {
    let names: BTreeSet<_> =
        items(spec, "volumeClaimTemplates").iter().map(|claim| text(&claim["metadata"], "name")).collect();
    names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect()
}
