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
    is_true, items, names, storage, text,
};

pub(super) const SLICE: &[FieldRule] = &[
    ("spec.driver", storage::DRIVER_NAME),
    ("spec.pool.name", POOL_NAME),
    ("spec.pool.resourceSliceCount", AtLeast(1, "must be greater than zero")),
    ("spec.pool.generation", AtLeast(0, "must be greater than or equal to zero")),
    ("spec", Include(NODE_SELECTION)),
    ("spec", With(validate_slice_node_selection)),
    ("spec.devices", MaxItems(128)),
    ("spec.devices[]", Include(DEVICE)),
    ("spec.devices", Unique("name")),
    (
        "spec",
        When(
            |spec| is_true(spec, NODE_SELECTION_FIELDS[3]),
            &[("devices[]", Include(NODE_SELECTION)), ("devices[]", With(validate_device_node_selection))],
        ),
    ),
    (
        "spec",
        When(
            |spec| !is_true(spec, NODE_SELECTION_FIELDS[3]),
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
    ("", When(has_taints_or_counters, &[("devices", MaxItems(64))])),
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
    ("bindingConditions|bindingFailureConditions", MaxItems(4)),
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
    ("attributes[]", Satisfies(|fact| map_len(fact) < 2, ONE_VALUE)),
    ("", Include(device_capacity::DEVICE)),
    ("taints[]", Include(TAINT)),
    ("consumesCounters[].counterSet|counters", Required("")),
];
const ONE_VALUE: &str = "exactly one value must be specified";

fn map_len(map: &Value) -> usize {
    map.as_object().map_or(0, Map::len)
}

fn has_taints_or_counters(spec: &Value) -> bool {
    let uses =
        |device: &Value| ["taints", "consumesCounters"].iter().any(|key| !items(device, key).is_empty());
    items(spec, "devices").iter().any(uses)
}

fn validate_counters_or_devices(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let is_valid = items(spec, "sharedCounters").is_empty() || items(spec, "devices").is_empty();
    errors.ensure(path, "", is_valid, "only one of `sharedCounters` or `devices` is allowed");
}

fn validate_counters(errors: &mut ErrorList, counters: &Value, path: &FieldPath<'_>) {
    if map_len(counters) > 32 {
        return errors.add(FieldError::too_many(path, map_len(counters), 32));
    }
    for name in counters.as_object().into_iter().flat_map(Map::keys) {
        errors.add_invalid(&path.key(name), name, names::dns1123_label(name));
    }
}

/// Validates that a device has both lists of binding conditions or neither, and no condition in both.
fn validate_binding_condition_lists(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let ready = "bindingConditions";
    let failed = "bindingFailureConditions";
    for (path, condition) in each(device, path, failed) {
        let is_distinct = !items(device, ready).iter().take(4).any(|other| other == condition);
        errors.ensure(&path, condition, is_distinct, &format!("{failed} must not overlap with {ready}"));
    }
    for (needed, by) in [(ready, failed), (failed, ready)] {
        let is_valid = items(device, by).is_empty() || !items(device, needed).is_empty();
        errors.ensure(&path.child(needed), (), is_valid, &format!("{needed} are required to use {by}"));
    }
}

fn validate_pool_name(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    for part in name.as_str().filter(|name| !name.is_empty()).into_iter().flat_map(|name| name.split('/')) {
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
        count => errors.ensure(path, (), count == 1, detail),
    }
}

fn forbid_device_node_selection(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to \
        true in the ResourceSlice spec";
    errors.ensure(path, (), !NODE_SELECTION_FIELDS.iter().any(|key| has(device, key)), detail);
}

fn validate_attribute_count(errors: &mut ErrorList, device: &Value, path: &FieldPath<'_>) {
    let count = map_len(&device["attributes"]) + map_len(&device["capacity"]);
    errors.ensure(
        path,
        count,
        count <= 32,
        "the total number of attributes and capacities must not exceed 32",
    );
}

/// Validates the name of a device attribute or capacity: a C identifier with an optional domain prefix.
pub(super) fn validate_qualified_name(errors: &mut ErrorList, name: &str, path: &FieldPath<'_>) {
    let id = name.split_once('/').map_or(name, |(domain, id)| {
        errors.add_invalid(path, domain, formats::case_insensitive_domain(domain));
        id
    });
    if id.is_empty() {
        return errors.add(FieldError::required(path, "name required"));
    }
    if id.len() > 32 {
        errors.add(FieldError::too_long(path, 32));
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
    let (version, build) = version.split_once('+').unwrap_or((version, "0"));
    let (numbers, prerelease) = version.split_once('-').unwrap_or((version, "0"));
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let is_number = |word: &str| word.bytes().all(|b| b.is_ascii_digit());
    let is_padded = |word: &str| word.len() > 1 && word.starts_with('0') && is_number(word);
    numbers.split('.').map(is_number).eq([true; 3])
        && numbers.split('.').chain(prerelease.split('.')).all(|word| is_word(word) && !is_padded(word))
        && build.split('.').all(is_word)
}
