//! Classes of storage, drivers, and what they have attached.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    AtLeast, Called, Forbidden, Frozen, Immutable, Known, Like, MaxBytes, Named, NotNegative, OneOf,
    Required, Text, Unique, Update, When, With, Within,
};
use super::{
    Check, Errors, Line, Path, each, formats, has, items, label_selector, names, persistent, text, volume,
};

/// The name of a driver, of volumes or of devices.
pub(super) const DRIVER_NAME: Check =
    Like(&[("", Required("")), ("", MaxBytes(63)), ("", Text(formats::caseless_domain))]);

pub(super) const CLASS: &[Line] = &[
    ("provisioner", Named(formats::caseless_name)),
    ("parameters", With(parameters)),
    ("reclaimPolicy", Known(&["Delete", "Retain"])),
    ("volumeBindingMode", OneOf(&["Immediate", "WaitForFirstConsumer"])),
    ("allowedTopologies[].matchLabelExpressions[].values", Required("")),
    ("allowedTopologies[].matchLabelExpressions[].values", Unique("")),
    ("allowedTopologies[].matchLabelExpressions[].key", Text(names::label_key)),
    ("allowedTopologies[].matchLabelExpressions", Unique("key")),
    ("", With(topologies)),
    ("parameters", Frozen("updates to parameters are forbidden.")),
    ("provisioner", Frozen("updates to provisioner are forbidden.")),
    ("reclaimPolicy", Frozen("updates to reclaimPolicy are forbidden.")),
    ("volumeBindingMode", Immutable),
];

pub(super) const ATTRIBUTES: &[Line] = &[
    ("driverName", Named(formats::caseless_name)),
    ("driverName", Frozen("updates to driverName are forbidden.")),
    ("parameters", Required("must contain at least one key/value pair")),
    ("parameters", With(parameters)),
    ("parameters", Frozen("updates to parameters are forbidden.")),
];

pub(super) const DRIVER: &[Line] = &[
    ("spec.fsGroupPolicy", Known(&["File", "None", "ReadWriteOnceWithFSType"])),
    ("spec.tokenRequests", Unique("audience")),
    ("spec.tokenRequests[].expirationSeconds", Like(volume::TOKEN_SECONDS)),
    ("spec.volumeLifecycleModes[]", With(mode)),
    ("spec.nodeAllocatableUpdatePeriodSeconds", AtLeast(10, "must be greater than or equal to 10 seconds")),
    ("spec.attachRequired", Called("attachedRequired", &Immutable)),
    ("spec.volumeLifecycleModes", Immutable),
];

pub(super) const NODE: &[Line] = &[
    ("spec.drivers[].name", DRIVER_NAME),
    (
        "spec.drivers[].nodeID",
        Named(|id| formats::complaint(id.len() <= 256, "must be 256 characters or less")),
    ),
    ("spec.drivers[].allocatable.count", NotNegative),
    ("spec.drivers[]", With(topology_keys)),
    ("spec.drivers", Unique("name")),
    ("spec", Update(same_drivers)),
];

pub(super) const CAPACITY: &[Line] = &[
    ("nodeTopology", With(label_selector)),
    ("storageClassName", Text(names::dns1123_subdomain)),
    ("capacity", NotNegative),
    ("nodeTopology|storageClassName", Immutable),
];

pub(super) const ATTACHMENT: &[Line] = &[
    ("spec.attacher", DRIVER_NAME),
    ("spec.source", Required(ONE_SOURCE)),
    (
        "spec.source",
        When(
            |source| has(source, "inlineVolumeSpec") && has(source, "persistentVolumeName"),
            &[("", Forbidden(ONE_SOURCE))],
        ),
    ),
    (
        "spec.source",
        When(
            |source| !has(source, "persistentVolumeName"),
            &[("inlineVolumeSpec", Like(persistent::INLINE))],
        ),
    ),
    ("spec.source.persistentVolumeName", Text(names::dns1123_subdomain)),
    ("spec.nodeName", Text(names::dns1123_subdomain)),
    ("spec", Immutable),
];
const ONE_SOURCE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";

pub(super) const ATTACHED: &[Line] =
    &[("status.attachError|detachError.errorCode", Within(0, i32::MAX as i64))];

fn mode(errors: &mut Errors, mode: &Value, path: &Path<'_>) {
    errors.supported(&path.list(), mode.as_str().unwrap_or_default(), &["Persistent", "Ephemeral"]);
}

fn topologies(errors: &mut Errors, class: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (path, term) in each(class, path, "allowedTopologies") {
        if !has(term, "matchLabelExpressions") || !seen.insert(term.to_string()) {
            errors.add(FieldError::duplicate(path.to("matchLabelExpressions"), ""));
        }
    }
}

fn topology_keys(errors: &mut Errors, driver: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for key in items(driver, "topologyKeys").iter().filter_map(Value::as_str) {
        if !seen.insert(key) {
            errors.add(FieldError::duplicate(path, key));
        }
        errors.complaints(path, key, names::label_key(key));
    }
}

/// Drivers come and go; of one that stays only the number of volumes changes.
fn same_drivers(now: &Value, then: &Value) -> Vec<FieldError> {
    let known: BTreeMap<_, _> =
        items(then, "drivers").iter().map(|driver| (text(driver, "name"), driver)).collect();
    let differs = |new: &&Value| {
        known
            .get(text(new, "name"))
            .is_some_and(|old| ["nodeID", "topologyKeys"].iter().any(|key| new[*key] != old[*key]))
    };
    let changed = items(now, "drivers").iter().filter(differs);
    changed.map(|driver| FieldError::invalid("spec.drivers", driver.clone(), "field is immutable")).collect()
}

/// What a class tells a driver, which must not be too much.
fn parameters(errors: &mut Errors, parameters: &Value, path: &Path<'_>) {
    const MOST: usize = 512;
    const MAX_SIZE: usize = 256 * 1024;
    let map = parameters.as_object().into_iter().flatten();
    let size: usize = map.clone().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    if map.clone().count() > MOST {
        return errors.add(FieldError::too_long(path, MOST));
    }
    if map.clone().any(|(key, _)| key.is_empty()) {
        errors.add(FieldError::invalid(path, "", "field can not be empty."));
    }
    if size > MAX_SIZE {
        errors.add(FieldError::too_long(path, MAX_SIZE));
    }
}
