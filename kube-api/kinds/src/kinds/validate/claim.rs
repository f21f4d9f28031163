//! Claims for persistent volumes.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value, json};

use super::check::Check::{Called, Format, Frozen, Immutable, Known, Like, Required, Update, When, With};
use super::{Check, Checks, Errors, Line, Path, Reach, has, items, label_selector, names, selector, text};
use crate::kinds::metadata;

const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
pub(super) const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];

pub(super) const CLAIM: &[Line] = &[
    ("spec", With(claim_spec)),
    ("", Update(claim_update)),
    ("spec", Called("", &Like(&[("volumeMode", Immutable)]))),
    ("", When(|claim| has(&claim["status"], "currentVolumeAttributesClassName"), KEEPS_CLASS)),
];

const KEEPS_CLASS: &[Line] = &[
    ("spec.volumeAttributesClassName", When(Value::is_null, &[("", TO_NOTHING)])),
    ("spec.volumeAttributesClassName", When(|class| class == "", &[("", TO_EMPTY)])),
];
const TO_NOTHING: Check =
    Frozen("update to nil is forbidden when status.currentVolumeAttributesClassName is not nil");
const TO_EMPTY: Check =
    Frozen("update to empty string is forbidden when status.currentVolumeAttributesClassName is not nil");

static ASKED: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("accessModes", Required("at least 1 access mode is required")),
        ("selector", With(label_selector)),
        ("accessModes", With(access_modes)),
        ("", With(size)),
        ("storageClassName", Format(names::dns1123_subdomain)),
        ("volumeMode", Known(VOLUME_MODES)),
        ("dataSource", With(data_source)),
        ("dataSourceRef", With(data_source)),
        ("", With(same_sources)),
        ("volumeAttributesClassName", Format(names::dns1123_subdomain)),
    ])
});

/// What a claim asks for, wherever it stands.
pub(super) fn claim_spec(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let nothing = json!({});
    ASKED.apply(errors, if spec.is_null() { &nothing } else { spec }, path);
}

/// A claim that is made for a pod.
pub(super) fn template(errors: &mut Errors, template: &Value, path: &Path<'_>) {
    template_metadata(errors, &template["metadata"], &path.to("metadata"));
    claim_spec(errors, &template["spec"], &path.to("spec"));
}

/// What is made from a template gets its name from the pod.
pub(super) fn template_metadata(errors: &mut Errors, given: &Value, path: &Path<'_>) {
    for (field, value) in given.as_object().into_iter().flatten() {
        match field.as_str() {
            "labels" => selector::labels(errors, value, &path.to(field)),
            "annotations" => errors.0.extend(metadata::annotations(Some(value), &path.to(field))),
            _ => errors.add(FieldError::forbidden(path.to(field), "cannot be set")),
        }
    }
}

fn same_sources(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let (Some(old), Some(new)) = (spec.get("dataSource"), spec.get("dataSourceRef")) else { return };
    let same = ["apiGroup", "kind", "name"].iter().all(|key| old[*key] == new[*key]);
    errors.must(path, Map::new(), same, "must match dataSourceRef");
}

pub(super) fn access_modes(errors: &mut Errors, modes: &Value, path: &Path<'_>) {
    let modes = || modes.as_array().into_iter().flatten().filter_map(Value::as_str);
    for mode in modes().filter(|mode| !ACCESS_MODES.contains(mode)) {
        errors.add(FieldError::not_supported(path, mode, ACCESS_MODES));
    }
    let alone = |mode: &str| mode == "ReadWriteOncePod";
    if modes().any(alone) && modes().any(|mode| !alone(mode) && ACCESS_MODES.contains(&mode)) {
        errors.add(FieldError::forbidden(path, "may not use ReadWriteOncePod with other access modes"));
    }
}

pub(super) fn amount(value: Option<&Value>) -> Option<Quantity> {
    value?.as_str()?.parse().ok()
}

fn size(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let path = path.to("resources[storage]");
    match spec.at("/resources/requests/storage") {
        None => errors.add(FieldError::required(path, "")),
        size => positive(errors, size, &path),
    }
}

pub(super) fn positive(errors: &mut Errors, size: Option<&Value>, path: &Path<'_>) {
    if let Some(size) = amount(size).filter(|size| size.nanos() <= 0) {
        errors.add(FieldError::invalid(path, size.to_string(), "must be greater than zero"));
    }
}

fn data_source(errors: &mut Errors, source: &Value, path: &Path<'_>) {
    errors.required(source, path, "name");
    errors.required(source, path, "kind");
    let (group, kind) = (text(source, "apiGroup"), text(source, "kind"));
    if group.is_empty() && kind != "PersistentVolumeClaim" {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.add(FieldError::invalid(path, kind, detail));
    } else if !group.is_empty() {
        errors.format(path, "apiGroup", group, names::dns1123_subdomain);
    }
    let namespace = text(source, "namespace");
    if !namespace.is_empty() {
        errors.format(path, "namespace", namespace, names::dns1123_label);
    }
}

const CLASS_ANNOTATION: &str = "/metadata/annotations/volume.beta.kubernetes.io~1storage-class";

/// A claim stays as it is, but for its volume, which is found once, and its size once it is bound.
fn claim_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let bound = new.at("/status/phase").is_some_and(|phase| phase == "Bound");
    let spec = |object: &Value| object.get("spec").cloned().unwrap_or_else(|| json!({}));
    let (mut now, then) = (spec(new), spec(old));
    let mut keep = |field: &str| match then.get(field) {
        Some(value) => now[field] = value.clone(),
        None => _ = now.as_object_mut().and_then(|now| now.remove(field)),
    };
    if text(&then, "volumeName").is_empty() {
        keep("volumeName");
    }
    // The class is set once, and may move from the annotation to the field.
    let (annotated, class) = (old.at(CLASS_ANNOTATION), new.at("/spec/storageClassName"));
    let is_set = then.get("storageClassName").is_none() && class.is_some();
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
            (now.pointer_mut("/resources/requests/storage"), then.at("/resources/requests/storage"))
        {
            *size = before.clone();
        }
    }
    if now != then {
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName \
            for bound claims\n";
        errors.add(FieldError::forbidden("spec", detail));
    }
    let size = |object: &Value, pointer: &str| amount(object.at(pointer)).map_or(0, Quantity::nanos);
    let request = "/spec/resources/requests/storage";
    if size(new, request) < size(old, request) && size(new, request) <= size(old, "/status/capacity/storage")
    {
        let detail = "field can not be less than status.capacity";
        errors.add(FieldError::forbidden("spec.resources.requests.storage", detail));
    }
    errors.0
}

/// The claims of a stateful set as the volumes that its pods will have: one for each name.
pub(super) fn volumes(spec: &Value) -> Vec<Value> {
    let names: BTreeSet<_> =
        items(spec, "volumeClaimTemplates").iter().map(|claim| text(&claim["metadata"], "name")).collect();
    names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect()
}
