//! Validates PersistentVolumeClaims.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value, json};

use super::check::FieldConstraint::{
    ForbidChange, Format, Immutable, Include, OneOfIfSet, ReportAs, Required, Update, When, With,
};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, FieldRule, JsonLookupExt, has, items,
    label_selector, names, selector, text,
};
use crate::kinds::metadata;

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
    let modes = || modes.as_array().into_iter().flatten().filter_map(Value::as_str);
    for mode in modes().filter(|mode| !ACCESS_MODES.contains(mode)) {
        errors.add(FieldError::not_supported(path, mode, ACCESS_MODES));
    }
    let is_single_pod = |mode: &str| mode == "ReadWriteOncePod";
    if modes().any(is_single_pod) && modes().any(|mode| !is_single_pod(mode) && ACCESS_MODES.contains(&mode))
    {
        errors.add(FieldError::forbidden(path, "may not use ReadWriteOncePod with other access modes"));
    }
}

pub(super) fn parse_quantity(value: Option<&Value>) -> Option<Quantity> {
    value?.as_str()?.parse().ok()
}

fn validate_storage_request(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let path = path.child("resources[storage]");
    match spec.at("/resources/requests/storage") {
        None => errors.add(FieldError::required(path, "")),
        size => validate_positive_quantity(errors, size, &path),
    }
}

pub(super) fn validate_positive_quantity(errors: &mut ErrorList, size: Option<&Value>, path: &FieldPath<'_>) {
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

const CLASS_ANNOTATION: &str = "/metadata/annotations/volume.beta.kubernetes.io~1storage-class";

/// Validates a PVC update. The spec is immutable, except that `volumeName` can be set once and a bound claim
/// can be resized.
fn validate_claim_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let bound = new.at("/status/phase").is_some_and(|phase| phase == "Bound");
    let spec = |object: &Value| object.get("spec").cloned().unwrap_or_else(|| json!({}));
    let mut new_spec = spec(new);
    let old_spec = spec(old);
    let mut keep = |field: &str| match old_spec.get(field) {
        Some(value) => new_spec[field] = value.clone(),
        None => _ = new_spec.as_object_mut().and_then(|new_spec| new_spec.remove(field)),
    };
    if text(&old_spec, "volumeName").is_empty() {
        keep("volumeName");
    }
    // `storageClassName` can be set once, and may be migrated from the beta annotation.
    let annotated = old.at(CLASS_ANNOTATION);
    let class = new.at("/spec/storageClassName");
    let is_set = old_spec.get("storageClassName").is_none() && class.is_some();
    if is_set && (annotated.is_none() || annotated == class) {
        keep("storageClassName");
    }
    let [given, before] = [new, old].map(|claim| claim.at(CLASS_ANNOTATION).and_then(Value::as_str));
    let has_moved = is_set && annotated == class && given.is_none();
    if !has_moved && given.unwrap_or_default() != before.unwrap_or_default() {
        let path = "metadata.annotations.volume.beta.kubernetes.io/storage-class";
        errors.add(FieldError::invalid(path, given.unwrap_or_default(), "field is immutable"));
    }
    if bound {
        keep("volumeAttributesClassName");
        if let (Some(size), Some(before)) =
            (new_spec.pointer_mut("/resources/requests/storage"), old_spec.at("/resources/requests/storage"))
        {
            *size = before.clone();
        }
    }
    if new_spec != old_spec {
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName \
            for bound claims\n";
        errors.add(FieldError::forbidden("spec", detail));
    }
    let size = |object: &Value, pointer: &str| parse_quantity(object.at(pointer)).map_or(0, Quantity::nanos);
    let request = "/spec/resources/requests/storage";
    if size(new, request) < size(old, request) && size(new, request) <= size(old, "/status/capacity/storage")
    {
        let detail = "field can not be less than status.capacity";
        errors.add(FieldError::forbidden("spec.resources.requests.storage", detail));
    }
    errors.0
}

/// Returns the pod volumes that a StatefulSet's `volumeClaimTemplates` become, one per name.
pub(super) fn claim_template_volumes(spec: &Value) -> Vec<Value> {
    let names: BTreeSet<_> =
        items(spec, "volumeClaimTemplates").iter().map(|claim| text(&claim["metadata"], "name")).collect();
    names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect()
}
