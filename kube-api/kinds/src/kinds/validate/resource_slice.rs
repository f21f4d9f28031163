//! Validates ResourceSlices and DeviceTaintRules (DRA).

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::check::FieldConstraint::{
    AtLeast, Format, Immutable, Include, MaxBytes, MaxItems, OneOf, Required, RequiredFormat, Satisfies,
    Since, StrictFormat, Unique, When, With,
};
use super::{
    ErrorList, FieldConstraint, FieldPath, FieldRule, affinity, device, device_capacity, each, formats, has,
    has_items, is_true, items, names, storage, text,
};

/// The maximum number of attributes and capacities of a device, together.
const MAX_ATTRIBUTES: usize = 32;
const MAX_BINDING_CONDITIONS: usize = 4;
const MAX_COUNTERS: usize = 32;
const MAX_DEVICES: usize = 128;
/// The lower limit for a slice in which any device has taints or consumes counters.
const MAX_DEVICES_WITH_TAINTS_OR_COUNTERS: usize = 64;
const MAX_IDENTIFIER_BYTES: usize = 32;

pub(super) const SLICE: &[FieldRule] = &[
    ("spec.driver", storage::DRIVER_NAME),
    ("spec.pool.name", POOL_NAME),
    ("spec.pool.resourceSliceCount", AtLeast(1, "must be greater than zero")),
    ("spec.pool.generation", AtLeast(0, "must be greater than or equal to zero")),
    ("spec", Include(NODE_SELECTION)),
    ("spec", With(validate_slice_node_selection)),
    ("spec.devices", MaxItems(MAX_DEVICES)),
    ("spec.devices[]", Include(DEVICE)),
    ("spec.devices", Unique("name")),
    (
        "spec",
        When(
            |spec| is_true(spec, "perDeviceNodeSelection"),
            &[("devices[]", Include(NODE_SELECTION)), ("devices[]", With(validate_device_node_selection))],
        ),
    ),
    (
        "spec",
        When(
            |spec| !is_true(spec, "perDeviceNodeSelection"),
            &[("devices[]", With(forbid_device_node_selection))],
        ),
    ),
    ("spec.sharedCounters[].name", RequiredFormat(names::dns1123_label)),
    ("spec.sharedCounters[].counters", Required("")),
    ("spec.sharedCounters", Unique("name")),
    ("spec", Since(Level::V1_36, LIMITS)),
    ("spec.pool.name", Immutable),
    ("spec.driver|nodeName", Immutable),
];

/// The limits of taints and counters. At 1.35, where upstream has these features off, none apply.
const LIMITS: &[FieldRule] = &[
    ("", With(validate_counters_or_devices)),
    ("", When(has_taints_or_counters, &[("devices", MaxItems(MAX_DEVICES_WITH_TAINTS_OR_COUNTERS))])),
    ("devices[].taints", MaxItems(16)),
    ("devices[].consumesCounters", MaxItems(2)),
    ("devices[].consumesCounters", Unique("counterSet")),
    ("devices[].consumesCounters[].counterSet", Format(names::dns1123_label)),
    ("devices[].consumesCounters[].counters", With(validate_counters)),
    ("devices[]", Include(BINDING_CONDITIONS)),
    ("sharedCounters", MaxItems(8)),
    ("sharedCounters[].counters", With(validate_counters)),
];

const BINDING_CONDITIONS: &[FieldRule] = &[
    ("bindingConditions|bindingFailureConditions", MaxItems(MAX_BINDING_CONDITIONS)),
    ("bindingConditions|bindingFailureConditions", Unique("")),
    ("bindingConditions[]|bindingFailureConditions[]", StrictFormat(names::label_key)),
    ("", With(validate_binding_condition_lists)),
];

pub(super) const TAINT_RULE: &[FieldRule] = &[
    ("spec.deviceSelector.driver", When(Value::is_string, &[("", storage::DRIVER_NAME)])),
    ("spec.deviceSelector.pool", When(Value::is_string, &[("", POOL_NAME)])),
    ("spec.deviceSelector.device", StrictFormat(names::dns1123_label)),
    ("spec!.taint!", Include(TAINT)),
];

const TAINT: &[FieldRule] = &[
    ("key", StrictFormat(names::label_key)),
    ("value", StrictFormat(names::label_value)),
    ("effect", OneOf(device::TAINT_EFFECTS)),
];

pub(super) const POOL_NAME: FieldConstraint =
    Include(&[("", Required("")), ("", MaxBytes(253)), ("", With(validate_pool_name))]);

const NODE_SELECTION_FIELDS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
const NODE_SELECTION: &[FieldRule] = &[
    ("nodeName", Satisfies(|name| name != "", "must be either unset or set to a non-empty string")),
    ("nodeName", Format(names::dns1123_subdomain)),
    ("nodeSelector", With(affinity::validate_node_selector)),
    ("nodeSelector", With(validate_single_term)),
    (
        "allNodes|perDeviceNodeSelection",
        Satisfies(|flag| flag == &Value::Bool(true), "must be either unset or set to true"),
    ),
];

const DEVICE: &[FieldRule] = &[
    ("name", StrictFormat(names::dns1123_label)),
    ("", With(validate_attribute_count)),
    (
        "attributes[]|capacity[]",
        With(|errors, _, path| validate_qualified_name(errors, path.map_key(), path)),
    ),
    ("attributes[].version", Satisfies(is_semver, "must be a string compatible with semver.org spec 2.0.0")),
    ("attributes[].string|version", MaxBytes(64)),
    ("attributes[]", Required(ONE_VALUE)),
    ("attributes[]", Satisfies(|attribute| map_len(attribute) <= 1, ONE_VALUE)),
    ("", Include(device_capacity::DEVICE)),
    ("taints[]", Include(TAINT)),
    ("consumesCounters[].counterSet|counters", Required("")),
];
const ONE_VALUE: &str = "exactly one value must be specified";

fn map_len(map: &Value) -> usize {
    map.as_object().map_or(0, Map::len)
}

fn has_taints_or_counters(spec: &Value) -> bool {
    items(spec, "devices")
        .iter()
        .any(|device| has_items(device, "taints") || has_items(device, "consumesCounters"))
}

fn validate_counters_or_devices(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    if has_items(spec, "sharedCounters") && has_items(spec, "devices") {
        errors.invalid(path, "", "only one of `sharedCounters` or `devices` is allowed");
    }
}

fn validate_counters(errors: &mut ErrorList, counters: &Value, path: &FieldPath<'_>) {
    let Some(counters) = counters.as_object() else { return };
    if counters.len() > MAX_COUNTERS {
        errors.add(FieldError::too_many(path, counters.len(), MAX_COUNTERS));
        return;
    }
    for name in counters.keys() {
        errors.add_invalid(&path.key(name), name, names::dns1123_label(name));
    }
}

/// Validates that a device has both lists of binding conditions or neither, and no condition in both.
fn validate_binding_condition_lists(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let conditions = items(device, "bindingConditions");
    for (path, failure) in each(device, path, "bindingFailureConditions") {
        // A longer list is rejected anyway, and searching all of it would take quadratic time.
        if conditions.iter().take(MAX_BINDING_CONDITIONS).any(|condition| condition == failure) {
            errors.invalid(
                &path,
                failure,
                "bindingFailureConditions must not overlap with bindingConditions",
            );
        }
    }

    let has_failure_conditions = has_items(device, "bindingFailureConditions");
    if conditions.is_empty() && has_failure_conditions {
        let detail = "bindingConditions are required to use bindingFailureConditions";
        errors.invalid(&path.child("bindingConditions"), Value::Null, detail);
    } else if !conditions.is_empty() && !has_failure_conditions {
        let detail = "bindingFailureConditions are required to use bindingConditions";
        errors.invalid(&path.child("bindingFailureConditions"), Value::Null, detail);
    }
}

/// Validates a pool name: DNS subdomains separated by slashes.
fn validate_pool_name(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    let name = name.as_str().unwrap_or_default();
    if name.is_empty() {
        return;
    }
    for part in name.split('/') {
        errors.add_invalid(path, part, names::dns1123_subdomain(part));
    }
}

fn validate_single_term(errors: &mut ErrorList, selector: &Value, path: &FieldPath<'_>) {
    let key = "nodeSelectorTerms";
    errors.ensure(
        &path.child(key),
        &selector[key],
        items(selector, key).len() == 1,
        "must have exactly one node selector term",
    );
}

/// Returns the node selection fields that a ResourceSlice spec or device sets.
fn node_selection_fields(holder: &Value) -> impl Iterator<Item = &'static str> {
    NODE_SELECTION_FIELDS
        .into_iter()
        .filter(|key| is_true(holder, key) || holder[*key].is_object() || !text(holder, key).is_empty())
}

fn validate_slice_node_selection(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let detail =
        "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match node_selection_fields(spec).count() {
        0 => errors.add(FieldError::required(path, detail)),
        1 => {}
        _ => {
            let shown = format!("{{`{}`}}", node_selection_fields(spec).collect::<Vec<_>>().join("`, `"));
            errors.add(FieldError::invalid(path, shown, format!("{detail}, but multiple fields are set")));
        }
    }
}

fn validate_device_node_selection(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when \
        `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    match node_selection_fields(device).count() {
        0 => errors.add(FieldError::required(path, detail)),
        1 => {}
        _ => errors.invalid(path, Value::Null, detail),
    }
}

fn forbid_device_node_selection(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to \
        true in the ResourceSlice spec";
    if NODE_SELECTION_FIELDS.iter().any(|key| has(device, key)) {
        errors.invalid(path, Value::Null, detail);
    }
}

fn validate_attribute_count(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let count = map_len(&device["attributes"]) + map_len(&device["capacity"]);
    if count > MAX_ATTRIBUTES {
        let detail =
            format!("the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES}");
        errors.invalid(path, count, &detail);
    }
}

/// Validates the name of a device attribute or capacity: a C identifier with an optional domain prefix.
pub(super) fn validate_qualified_name(errors: &mut ErrorList, name: &str, path: &FieldPath<'_>) {
    match name.split_once('/') {
        Some((domain, id)) => {
            errors.add_invalid(path, domain, formats::case_insensitive_domain(domain));
            validate_identifier(errors, id, path);
        }
        None => validate_identifier(errors, name, path),
    }
}

fn validate_identifier(errors: &mut ErrorList, id: &str, path: &FieldPath<'_>) {
    if id.is_empty() {
        errors.add(FieldError::required(path, "name required"));
        return;
    }
    if id.len() > MAX_IDENTIFIER_BYTES {
        errors.add(FieldError::too_long(path, MAX_IDENTIFIER_BYTES));
    }
    if id.starts_with(char::is_numeric) || !id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
        let message = "a valid C identifier must start with alphabetic character or '_', followed by a string \
            of alphanumeric characters or '_'";
        let detail = names::regex_error(message, "[A-Za-z_][A-Za-z0-9_]*", &["my_name", "MY_NAME", "MyName"]);
        errors.add(FieldError::invalid(path, id, detail));
    }
}

fn is_semver(version: &Value) -> bool {
    let version = version.as_str().unwrap_or_default();

    // The build metadata and the prerelease are optional, so a valid placeholder stands in for them.
    let (version, build) = version.split_once('+').unwrap_or((version, "0"));
    let (core, prerelease) = version.split_once('-').unwrap_or((version, "0"));

    core.split('.').count() == 3
        && core.split('.').all(|part| is_numeric(part) && !has_leading_zero(part))
        && prerelease.split('.').all(|part| is_semver_identifier(part) && !has_leading_zero(part))
        && build.split('.').all(is_semver_identifier)
}

fn is_semver_identifier(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn is_numeric(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether `part` is a number with a leading zero.
fn has_leading_zero(part: &str) -> bool {
    part.strip_prefix('0').is_some_and(is_numeric)
}
