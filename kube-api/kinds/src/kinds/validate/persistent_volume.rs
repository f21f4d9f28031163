//! Validates PersistentVolumes.

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::FieldConstraint::{
    ForbidChange, Forbidden, Format, Immutable, Include, OneOfIfSet, ReportAs, Required, Update, When, With,
};
use super::{
    ErrorList, FieldConstraint, FieldPath, FieldRule, JsonLookupExt, affinity, entries, names,
    parse_quantity, pvc, text, volume_source,
};

/// The fields of a PV spec that are not part of its volume source.
const NON_SOURCE_FIELDS: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

pub(super) const PERSISTENT_VOLUME: &[FieldRule] = &[
    ("spec!.accessModes", Required("")),
    ("spec.accessModes", With(pvc::validate_access_modes)),
    ("spec.capacity", Required("")),
    ("spec", With(validate_capacity)),
    ("spec.persistentVolumeReclaimPolicy", OneOfIfSet(&["Delete", "Recycle", "Retain"])),
    ("spec.nodeAffinity", With(validate_node_affinity)),
    ("spec", With(validate_source)),
    ("", With(validate_iscsi_interface_name)),
    ("spec.storageClassName", Format(names::dns1123_subdomain)),
    ("spec.volumeMode", OneOfIfSet(pvc::VOLUME_MODES)),
    ("spec", With(validate_attributes_class)),
    ("spec", Update(validate_source_unchanged)),
    ("spec", ReportAs("", &Include(&[("volumeMode", Immutable)]))),
    ("spec.nodeAffinity", Update(validate_node_affinity_update)),
    (
        "spec.volumeAttributesClassName",
        When(Value::is_null, &[("", ForbidChange("update from non-nil value to nil is forbidden"))]),
    ),
];

/// The checks for the `inlineVolumeSpec` of a VolumeAttachment.
pub(super) const INLINE_VOLUME_SPEC: &[FieldRule] = &[
    (
        "claimRef|capacity|nodeAffinity|storageClassName",
        Forbidden("may not be specified in the context of inline volumes"),
    ),
    ("csi", Required("has to be specified in the context of inline volumes")),
    ("accessModes", Required("")),
    ("accessModes", With(pvc::validate_access_modes)),
    ("persistentVolumeReclaimPolicy", When(|policy| policy != "Retain", &[("", ONLY_RETAIN)])),
    ("", With(volume_source::validate_persistent_volume_source)),
    ("volumeMode", When(|mode| mode != "Filesystem", &[("", ONLY_FILESYSTEM)])),
];
const ONLY_RETAIN: FieldConstraint = Forbidden("may only be Retain in the context of inline volumes");
const ONLY_FILESYSTEM: FieldConstraint =
    Forbidden("may not specify volumeMode other than Filesystem in the context of inline volumes");

pub(super) fn validate_quantity(errors: &mut ErrorList, size: &Value, path: &FieldPath<'_>) {
    let bytes = parse_quantity(size).map_or(0, Quantity::value);
    errors.ensure(path, bytes, bytes >= 0, "must be a valid resource quantity");
}

fn validate_iscsi_interface_name(errors: &mut ErrorList, volume: &Value, path: &FieldPath<'_>) {
    let name = text(&volume["metadata"], "name");
    let path = path.child("spec.iscsi.targetportal");
    volume_source::validate_iscsi_interface_name(errors, &volume["spec"], name, &path);
}

fn validate_capacity(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let path = path.child("capacity");
    let given = spec.get("capacity").and_then(Value::as_object);
    if given.is_none_or(|given| given.len() > 1 || !given.contains_key("storage")) {
        let value = spec.get("capacity").cloned().unwrap_or_default();
        errors.add(FieldError::not_supported(path, value, &["storage"]));
    }
    for (name, size) in entries(spec, "capacity") {
        validate_quantity(errors, size, &path.key(name));
        pvc::validate_positive_quantity(errors, size, &path.key(name));
    }
}

/// Validates a PV's `nodeAffinity`.
fn validate_node_affinity(errors: &mut ErrorList, affinity: &Value, path: &FieldPath<'_>) {
    let path = path.child("required");
    match affinity.get("required") {
        Some(required) => affinity::validate_node_selector(errors, required, &path),
        None => errors.add(FieldError::required(path, "must specify required node constraints")),
    }
}

/// Validates a PV's `volumeAttributesClassName`, which requires a CSI volume.
fn validate_attributes_class(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let Some(class) = spec.get("volumeAttributesClassName").and_then(Value::as_str) else { return };
    if class.is_empty() {
        let detail = "an empty string is disallowed";
        errors.add(FieldError::required(path.child("volumeAttributesClassName"), detail));
    } else {
        errors.check_format(path, "volumeAttributesClassName", class, names::dns1123_subdomain);
    }
    if spec.get("csi").is_none() {
        let detail = "has to be specified when using volumeAttributesClassName";
        errors.add(FieldError::required(path.child("csi"), detail));
    }
}

/// Validates a PV's volume source, and the node affinity and reclaim policy that the source allows.
fn validate_source(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    volume_source::validate_persistent_volume_source(errors, spec, path);
    if spec.get("local").is_some() && spec.get("nodeAffinity").is_none() {
        let detail = "Local volume requires node affinity";
        errors.add(FieldError::required(path.child("nodeAffinity"), detail));
    }

    // Recycling deletes a volume's files, which here would be all files of the node.
    let host_path = spec.at("/hostPath/path").and_then(Value::as_str);
    if host_path.is_some_and(is_root_directory) && text(spec, "persistentVolumeReclaimPolicy") == "Recycle" {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        errors.add(FieldError::forbidden(path.child("persistentVolumeReclaimPolicy"), detail));
    }
}

fn is_root_directory(path: &str) -> bool {
    path.starts_with('/') && path.split('/').all(|part| matches!(part, "" | "."))
}

/// Validates that an update does not change a PV's volume source.
fn validate_source_unchanged(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let mut new_source = source_fields(new);
    let old_source = source_fields(old);

    // `controllerExpandSecretRef` may be added after creation.
    let secret = "controllerExpandSecretRef";
    if old_source.get("csi").is_some_and(|csi| csi.get(secret).is_none())
        && let Some(Value::Object(csi)) = new_source.get_mut("csi")
    {
        csi.remove(secret);
    }

    if new_source != old_source {
        let detail = "spec.persistentvolumesource is immutable after creation\n";
        errors.add(FieldError::forbidden("spec.persistentvolumesource", detail));
    }
    errors.0
}

/// Returns a copy of the fields of a PV spec that make up its volume source.
fn source_fields(spec: &Value) -> serde_json::Map<String, Value> {
    let fields = spec.as_object().into_iter().flatten();
    fields
        .filter(|(field, _)| !NON_SOURCE_FIELDS.contains(&field.as_str()))
        .map(|(field, value)| (field.clone(), value.clone()))
        .collect()
}

/// Validates that a PV's `nodeAffinity` is immutable once set, except for replacing beta labels with their GA
/// names.
fn validate_node_affinity_update(new: &Value, old: &Value) -> Vec<FieldError> {
    if old.is_null() || new == old || with_ga_labels(new) == with_ga_labels(old) {
        return Vec::new();
    }
    let detail = "field is immutable, except for updating from beta label to GA";
    vec![FieldError::invalid("nodeAffinity", new.clone(), detail)]
}

/// Returns a node affinity as JSON text in which beta labels have their GA names.
fn with_ga_labels(affinity: &Value) -> String {
    affinity
        .to_string()
        .replace("\"failure-domain.beta.kubernetes.io/", "\"topology.kubernetes.io/")
        .replace("\"beta.kubernetes.io/instance-type", "\"node.kubernetes.io/instance-type")
        .replace("\"beta.kubernetes.io/", "\"kubernetes.io/")
}
