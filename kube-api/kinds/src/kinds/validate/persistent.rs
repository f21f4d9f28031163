//! Persistent volumes.

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::Check::{
    Called, Forbidden, Format, Frozen, Immutable, Known, Like, Required, Update, When, With,
};
use super::{Check, Errors, Line, Path, Reach, affinity, claim, names, source, text};

pub(super) const VOLUME: &[Line] = &[
    ("spec!.accessModes", Required("")),
    ("spec.accessModes", With(claim::access_modes)),
    ("spec.capacity", Required("")),
    ("spec", With(capacity)),
    ("spec.persistentVolumeReclaimPolicy", Known(&["Delete", "Recycle", "Retain"])),
    ("spec.nodeAffinity", With(node_affinity)),
    ("spec", With(placed)),
    ("spec.storageClassName", Format(names::dns1123_subdomain)),
    ("spec.volumeMode", Known(claim::VOLUME_MODES)),
    ("spec", With(attributes)),
    ("spec", Update(same_source)),
    ("spec", Called("", &Like(&[("volumeMode", Immutable)]))),
    ("spec.nodeAffinity", Update(same_nodes)),
    (
        "spec.volumeAttributesClassName",
        When(Value::is_null, &[("", Frozen("update from non-nil value to nil is forbidden"))]),
    ),
];

/// A volume that is described where it is attached.
pub(super) const INLINE: &[Line] = &[
    (
        "claimRef|capacity|nodeAffinity|storageClassName",
        Forbidden("may not be specified in the context of inline volumes"),
    ),
    ("csi", Required("has to be specified in the context of inline volumes")),
    ("accessModes", Required("")),
    ("accessModes", With(claim::access_modes)),
    ("persistentVolumeReclaimPolicy", When(|policy| policy != "Retain", &[("", RETAINED)])),
    ("", With(source::persistent)),
    ("volumeMode", When(|mode| mode != "Filesystem", &[("", FILES)])),
];
const RETAINED: Check = Forbidden("may only be Retain in the context of inline volumes");
const FILES: Check =
    Forbidden("may not specify volumeMode other than Filesystem in the context of inline volumes");

pub(super) fn amount(errors: &mut Errors, size: &Value, path: &Path<'_>) {
    let bytes = claim::amount(Some(size)).map_or(0, Quantity::value);
    errors.must(path, bytes, bytes >= 0, "must be a valid resource quantity");
}

fn capacity(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let path = path.to("capacity");
    let given = spec.get("capacity").and_then(Value::as_object);
    if given.is_none_or(|given| given.len() > 1 || !given.contains_key("storage")) {
        let value = spec.get("capacity").cloned().unwrap_or_default();
        errors.add(FieldError::not_supported(path, value, &["storage"]));
    }
    for (name, size) in given.into_iter().flatten() {
        amount(errors, size, &path.key(name));
        claim::positive(errors, Some(size), &path.key(name));
    }
}

/// The nodes that reach the volume.
fn node_affinity(errors: &mut Errors, affinity: &Value, path: &Path<'_>) {
    let path = path.to("required");
    match affinity.get("required") {
        Some(required) => affinity::node_selector(errors, required, &path),
        None => errors.add(FieldError::required(path, "must specify required node constraints")),
    }
}

/// Classes of attributes are a matter of drivers.
fn attributes(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let Some(class) = spec.get("volumeAttributesClassName").and_then(Value::as_str) else { return };
    if class.is_empty() {
        let detail = "an empty string is disallowed";
        errors.add(FieldError::required(path.to("volumeAttributesClassName"), detail));
    } else {
        errors.format(path, "volumeAttributesClassName", class, names::dns1123_subdomain);
    }
    if spec.get("csi").is_none() {
        let detail = "has to be specified when using volumeAttributesClassName";
        errors.add(FieldError::required(path.to("csi"), detail));
    }
}

/// Where the volume is, and for whom.
fn placed(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let affinity = spec.get("nodeAffinity").is_some();
    source::persistent(errors, spec, path);
    if spec.get("local").is_some() && !affinity {
        let detail = "Local volume requires node affinity";
        errors.add(FieldError::required(path.to("nodeAffinity"), detail));
    }
    let root = spec.at("/hostPath/path").and_then(Value::as_str);
    let root = root
        .is_some_and(|path| path.starts_with('/') && path.split('/').all(|part| matches!(part, "" | ".")));
    if root && text(spec, "persistentVolumeReclaimPolicy") == "Recycle" {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        errors.add(FieldError::forbidden(path.to("persistentVolumeReclaimPolicy"), detail));
    }
}

/// Fields of a volume's specification that say how it is used, and not where it is.
const OF_USE: [&str; 9] = [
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

/// What a volume is stays.
fn same_source(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let source = |spec: &Value| {
        let spec = spec.as_object().into_iter().flatten();
        let source = spec.filter(|(field, _)| !OF_USE.contains(&field.as_str()));
        source.map(|(field, value)| (field.clone(), value.clone())).collect::<serde_json::Map<_, _>>()
    };
    let (mut now, then) = (source(new), source(old));
    // A secret for growing it may be named later.
    let secret = "controllerExpandSecretRef";
    if then.get("csi").is_some_and(|csi| csi.get(secret).is_none())
        && let Some(Value::Object(csi)) = now.get_mut("csi")
    {
        csi.remove(secret);
    }
    if now != then {
        let detail = "spec.persistentvolumesource is immutable after creation\n";
        errors.add(FieldError::forbidden("spec.persistentvolumesource", detail));
    }
    errors.0
}

/// Nodes are named once; only labels that were renamed may get their new names.
fn same_nodes(now: &Value, then: &Value) -> Vec<FieldError> {
    let renamed = |affinity: &Value| {
        affinity
            .to_string()
            .replace("\"failure-domain.beta.kubernetes.io/", "\"topology.kubernetes.io/")
            .replace("\"beta.kubernetes.io/instance-type", "\"node.kubernetes.io/instance-type")
            .replace("\"beta.kubernetes.io/", "\"kubernetes.io/")
    };
    if then.is_null() || now == then || renamed(now) == renamed(then) {
        return Vec::new();
    }
    vec![FieldError::invalid(
        "nodeAffinity",
        now.clone(),
        "field is immutable, except for updating from beta label to GA",
    )]
}
