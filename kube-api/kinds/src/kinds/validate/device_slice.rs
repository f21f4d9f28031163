//! The devices that drivers offer.

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::check::Check::{
    AtLeast, Format, Immutable, Like, MaxBytes, MaxItems, Must, Named, OneOf, Required, Text, Unique, When,
    With,
};
use super::{
    Check, Errors, Line, Path, affinity, device, formats, has, is_true, items, names, storage, text,
};

pub(super) const SLICE: &[Line] = &[
    ("spec.driver", storage::DRIVER_NAME),
    ("spec.pool.name", POOL_NAME),
    ("spec.pool.resourceSliceCount", AtLeast(1, "must be greater than zero")),
    ("spec.pool.generation", AtLeast(0, "must be greater than or equal to zero")),
    ("spec", Like(NODES)),
    ("spec", With(placed)),
    ("spec.devices", MaxItems(128)),
    ("spec.devices[]", Like(DEVICE)),
    ("spec.devices", Unique("name")),
    (
        "spec",
        When(|spec| is_true(spec, PLACES[3]), &[("devices[]", Like(NODES)), ("devices[]", With(own_place))]),
    ),
    ("spec", When(|spec| !is_true(spec, PLACES[3]), &[("devices[]", With(no_place))])),
    ("spec.sharedCounters[].name", Named(names::dns1123_label)),
    ("spec.sharedCounters[].counters", Required("")),
    ("spec.sharedCounters", Unique("name")),
    ("spec.pool.name", Immutable),
    ("spec.driver|nodeName", Immutable),
];

pub(super) const TAINT_RULE: &[Line] = &[
    ("spec.deviceSelector.driver", When(Value::is_string, &[("", storage::DRIVER_NAME)])),
    ("spec.deviceSelector.pool", When(Value::is_string, &[("", POOL_NAME)])),
    ("spec.deviceSelector.device", Text(names::dns1123_label)),
    ("spec!.taint!", Like(TAINT)),
];

const TAINT: &[Line] = &[
    ("key", Text(names::label_key)),
    ("value", Text(names::label_value)),
    ("effect", OneOf(device::EFFECTS)),
];

pub(super) const POOL_NAME: Check = Like(&[("", Required("")), ("", MaxBytes(253)), ("", With(pool))]);

const PLACES: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
const NODES: &[Line] = &[
    ("nodeName", Must(|name| name != "", "must be either unset or set to a non-empty string")),
    ("nodeName", Format(names::dns1123_subdomain)),
    ("nodeSelector", With(affinity::node_selector)),
    ("nodeSelector", With(one_term)),
    (
        "allNodes|perDeviceNodeSelection",
        Must(|flag| flag == &Value::Bool(true), "must be either unset or set to true"),
    ),
];

const DEVICE: &[Line] = &[
    ("name", Text(names::dns1123_label)),
    ("", With(few_facts)),
    ("attributes[]|capacity[]", With(|errors, _, path| fact_name(errors, path.entry(), path))),
    ("attributes[].version", Must(is_version, "must be a string compatible with semver.org spec 2.0.0")),
    ("attributes[].string|version", MaxBytes(64)),
    ("attributes[]", Required(ONE_VALUE)),
    ("attributes[]", Must(|fact| size(fact) < 2, ONE_VALUE)),
    ("taints[]", Like(TAINT)),
    ("consumesCounters[].counterSet|counters", Required("")),
];
const ONE_VALUE: &str = "exactly one value must be specified";

fn size(map: &Value) -> usize {
    map.as_object().map_or(0, Map::len)
}

fn pool(errors: &mut Errors, name: &Value, path: &Path<'_>) {
    for part in name.as_str().filter(|name| !name.is_empty()).into_iter().flat_map(|name| name.split('/')) {
        errors.complaints(path, part, names::dns1123_subdomain(part));
    }
}

fn one_term(errors: &mut Errors, selector: &Value, path: &Path<'_>) {
    let key = "nodeSelectorTerms";
    errors.must(
        &path.to(key),
        &selector[key],
        items(selector, key).len() == 1,
        "must have exactly one node selector term",
    );
}

/// The fields that say where devices are.
fn places(holder: &Value) -> impl Iterator<Item = &'static str> {
    PLACES
        .into_iter()
        .filter(|key| is_true(holder, key) || holder[*key].is_object() || !text(holder, key).is_empty())
}

fn placed(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let why = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match places(spec).count() {
        0 => errors.add(FieldError::required(path, why)),
        1 => {}
        _ => {
            let shown = format!("{{`{}`}}", places(spec).collect::<Vec<_>>().join("`, `"));
            errors.add(FieldError::invalid(path, shown, format!("{why}, but multiple fields are set")));
        }
    }
}

fn own_place(errors: &mut Errors, device: &Value, path: &Path<'_>) {
    let why = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when \
        `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    match places(device).count() {
        0 => errors.add(FieldError::required(path, why)),
        count => errors.must(path, (), count == 1, why),
    }
}

fn no_place(errors: &mut Errors, device: &Value, path: &Path<'_>) {
    let why = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to \
        true in the ResourceSlice spec";
    errors.must(path, (), !PLACES.iter().any(|key| has(device, key)), why);
}

fn few_facts(errors: &mut Errors, device: &Value, path: &Path<'_>) {
    let count = size(&device["attributes"]) + size(&device["capacity"]);
    errors.must(path, count, count <= 32, "the total number of attributes and capacities must not exceed 32");
}

/// The name of an attribute or a capacity: an identifier, maybe after a domain.
pub(super) fn fact_name(errors: &mut Errors, name: &str, path: &Path<'_>) {
    let id = name.split_once('/').map_or(name, |(domain, id)| {
        errors.complaints(path, domain, formats::caseless_domain(domain));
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
        let why =
            names::pattern_complaint(message, "[A-Za-z_][A-Za-z0-9_]*", &["my_name", "MY_NAME", "MyName"]);
        errors.add(FieldError::invalid(path, id, why));
    }
}

fn is_version(version: &Value) -> bool {
    let version = version.as_str().unwrap_or_default();
    let (version, build) = version.split_once('+').unwrap_or((version, "0"));
    let (numbers, early) = version.split_once('-').unwrap_or((version, "0"));
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let is_number = |word: &str| word.bytes().all(|b| b.is_ascii_digit());
    let is_padded = |word: &str| word.len() > 1 && word.starts_with('0') && is_number(word);
    numbers.split('.').map(is_number).eq([true; 3])
        && numbers.split('.').chain(early.split('.')).all(|word| is_word(word) && !is_padded(word))
        && build.split('.').all(is_word)
}
