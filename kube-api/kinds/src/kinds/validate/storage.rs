//! Validates the `storage.k8s.io` kinds: storage classes, CSI drivers and nodes, storage capacity and volume
//! attachments.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtLeast, ForbidChange, Forbidden, Immutable, InRange, Include, Invalid, MaxBytes, NotNegative, OneOf,
    OneOfIfSet, ReportAs, Required, RequiredFormat, StrictFormat, Unique, Update, When, With,
};
use super::{
    ErrorList, FieldConstraint, FieldPath, FieldRule, each, formats, has, items, label_selector, names,
    persistent_volume, text, volume,
};
use crate::labels::case_insensitive_name;

/// Validates the name of a CSI or DRA driver.
pub(super) const DRIVER_NAME: FieldConstraint =
    Include(&[("", Required("")), ("", MaxBytes(63)), ("", StrictFormat(formats::case_insensitive_domain))]);

pub(super) const STORAGE_CLASS: &[FieldRule] = &[
    ("provisioner", RequiredFormat(case_insensitive_name)),
    ("parameters", With(validate_parameters)),
    ("reclaimPolicy", OneOfIfSet(&["Delete", "Retain"])),
    ("volumeBindingMode", OneOf(&["Immediate", "WaitForFirstConsumer"])),
    ("allowedTopologies[].matchLabelExpressions[].values", Required("")),
    ("allowedTopologies[].matchLabelExpressions[].values", Unique("")),
    ("allowedTopologies[].matchLabelExpressions[].key", StrictFormat(names::label_key)),
    ("allowedTopologies[].matchLabelExpressions", Unique("key")),
    ("", With(validate_allowed_topologies)),
    ("parameters", ForbidChange("updates to parameters are forbidden.")),
    ("provisioner", ForbidChange("updates to provisioner are forbidden.")),
    ("reclaimPolicy", ForbidChange("updates to reclaimPolicy are forbidden.")),
    ("volumeBindingMode", Immutable),
];

pub(super) const VOLUME_ATTRIBUTES_CLASS: &[FieldRule] = &[
    ("driverName", RequiredFormat(case_insensitive_name)),
    ("driverName", ForbidChange("updates to driverName are forbidden.")),
    ("parameters", Required("must contain at least one key/value pair")),
    ("parameters", With(validate_parameters)),
    ("parameters", ForbidChange("updates to parameters are forbidden.")),
];

pub(super) const CSI_DRIVER: &[FieldRule] = &[
    ("spec.fsGroupPolicy", OneOfIfSet(&["File", "None", "ReadWriteOnceWithFSType"])),
    ("spec.tokenRequests", Unique("audience")),
    ("spec.tokenRequests[].expirationSeconds", Include(volume::TOKEN_EXPIRATION_SECONDS)),
    ("spec.volumeLifecycleModes[]", With(validate_lifecycle_mode)),
    ("spec.nodeAllocatableUpdatePeriodSeconds", AtLeast(10, "must be greater than or equal to 10 seconds")),
    (
        "spec",
        When(|spec| !has(spec, "tokenRequests"), &[("serviceAccountTokenInSecrets", NO_TOKEN_REQUESTS)]),
    ),
    ("spec.attachRequired", ReportAs("attachedRequired", &Immutable)),
    ("spec.volumeLifecycleModes", Immutable),
];

const NO_TOKEN_REQUESTS: FieldConstraint =
    Invalid("serviceAccountTokenInSecrets is set but no tokenRequests are specified");

pub(super) const CSI_NODE: &[FieldRule] = &[
    ("spec.drivers[].name", DRIVER_NAME),
    (
        "spec.drivers[].nodeID",
        RequiredFormat(|id| formats::error_unless(id.len() <= 256, "must be 256 characters or less")),
    ),
    ("spec.drivers[].allocatable.count", NotNegative),
    ("spec.drivers[]", With(validate_topology_keys)),
    ("spec.drivers", Unique("name")),
    ("spec", Update(validate_drivers_update)),
];

pub(super) const CSI_STORAGE_CAPACITY: &[FieldRule] = &[
    ("nodeTopology", With(label_selector)),
    ("storageClassName", StrictFormat(names::dns1123_subdomain)),
    ("capacity", NotNegative),
    ("nodeTopology|storageClassName", Immutable),
];

pub(super) const VOLUME_ATTACHMENT: &[FieldRule] = &[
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
            &[("inlineVolumeSpec", Include(persistent_volume::INLINE_VOLUME_SPEC))],
        ),
    ),
    ("spec.source.persistentVolumeName", StrictFormat(names::dns1123_subdomain)),
    ("spec.nodeName", StrictFormat(names::dns1123_subdomain)),
    ("spec", Immutable),
];
const ONE_SOURCE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";

pub(super) const VOLUME_ATTACHMENT_STATUS: &[FieldRule] =
    &[("status.attachError|detachError.errorCode", InRange(0, i32::MAX as i64))];

fn validate_lifecycle_mode(errors: &mut ErrorList, mode: &Value, path: &FieldPath<'_>) {
    errors.check_supported(
        &path.without_subscript(),
        mode.as_str().unwrap_or_default(),
        &["Persistent", "Ephemeral"],
    );
}

fn validate_allowed_topologies(errors: &mut ErrorList, class: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, term) in each(class, path, "allowedTopologies") {
        // Upstream compares each term with a list that is prefilled with empty ones, so it reports even the
        // first empty term as a duplicate.
        let is_empty = !has(term, "matchLabelExpressions");
        let is_repeated = !seen.insert(term.to_string());
        if is_empty || is_repeated {
            errors.add(FieldError::duplicate(path.child("matchLabelExpressions"), ""));
        }
    }
}

fn validate_topology_keys(errors: &mut ErrorList, driver: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for key in items(driver, "topologyKeys").iter().filter_map(Value::as_str) {
        if !seen.insert(key) {
            errors.add(FieldError::duplicate(path, key));
        }
        errors.add_invalid(path, key, names::label_key(key));
    }
}

/// A `CSINode` update may add and remove drivers, but may not change an existing driver's `nodeID` or
/// `topologyKeys`.
fn validate_drivers_update(new_spec: &Value, old_spec: &Value) -> Vec<FieldError> {
    let old_drivers: BTreeMap<_, _> =
        items(old_spec, "drivers").iter().map(|driver| (text(driver, "name"), driver)).collect();

    let mut errors = Vec::new();
    for new in items(new_spec, "drivers") {
        let Some(old) = old_drivers.get(text(new, "name")) else { continue };
        if new["nodeID"] != old["nodeID"] || new["topologyKeys"] != old["topologyKeys"] {
            errors.push(FieldError::invalid("spec.drivers", new.clone(), "field is immutable"));
        }
    }
    errors
}

/// Validates the `parameters` of a storage class or volume attributes class: at most 512 entries and
/// 256 KiB.
fn validate_parameters(errors: &mut ErrorList, parameters: &Value, path: &FieldPath<'_>) {
    const MAX_ENTRIES: usize = 512;
    const MAX_SIZE: usize = 256 * 1024;

    let Some(map) = parameters.as_object() else { return };
    if map.len() > MAX_ENTRIES {
        errors.add(FieldError::too_long(path, MAX_ENTRIES));
        return;
    }
    if map.contains_key("") {
        errors.add(FieldError::invalid(path, "", "field can not be empty."));
    }

    let size: usize = map.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    if size > MAX_SIZE {
        errors.add(FieldError::too_long(path, MAX_SIZE));
    }
}
