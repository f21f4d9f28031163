//! Classes of devices, and claims for them.

use std::sync::LazyLock;

use kube_api_cel::{Environment, Type};
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    AtLeast, Format, Immutable, Invalid, Known, Like, MaxItems, Named, OneOf, Required, Supported, Text,
    Unique, When, With,
};
use super::{Errors, Line, Path, claim, device_slice, each, has, items, names, storage};

pub(super) const CLASS: &[Line] = &[("spec", Like(SELECTORS)), ("spec", Like(CONFIG))];
pub(super) const CLAIM: &[Line] = &[("spec.devices", Like(DEVICES)), ("spec", Immutable)];
pub(super) const TEMPLATE: &[Line] = &[
    ("spec.metadata", With(claim::template_metadata)),
    ("spec.spec.devices", Like(DEVICES)),
    ("spec", Immutable),
];

const DEVICES: &[Line] = &[
    ("requests", MaxItems(32)),
    ("requests[].name", Text(names::dns1123_label)),
    ("requests[]", With(either)),
    ("requests[].firstAvailable", MaxItems(8)),
    ("requests[].firstAvailable[].name", Text(names::dns1123_label)),
    ("requests[].firstAvailable[]|exactly", Like(WANTED)),
    ("requests[].firstAvailable", Unique("name")),
    ("requests", Unique("name")),
    ("", With(references)),
    ("constraints", MaxItems(32)),
    ("constraints[]|config[].requests", Unique("")),
    ("constraints[]", When(|it| !has(it, "distinctAttribute"), &[("matchAttribute", Required(""))])),
    ("constraints[].matchAttribute|distinctAttribute", With(attribute)),
    ("", Like(CONFIG)),
];

/// A class of devices, how many of them, and which.
const WANTED: &[Line] = &[
    ("deviceClassName", Named(names::dns1123_subdomain)),
    ("", Like(SELECTORS)),
    ("allocationMode", Supported(&["All", "ExactCount"])),
    (
        "",
        When(
            |it| it["allocationMode"] == "All",
            &[("count", Invalid("must not be specified when allocationMode is 'All'"))],
        ),
    ),
    (
        "",
        When(
            |it| it["allocationMode"] == "ExactCount",
            &[("count", AtLeast(1, "must be greater than zero"))],
        ),
    ),
    ("tolerations", MaxItems(16)),
    ("tolerations[].key", Format(names::label_key)),
    ("tolerations[].operator", OneOf(&["Equal", "Exists"])),
    (
        "tolerations[]",
        When(|it| it["operator"] == "Exists", &[("value", Invalid("must be empty for operator `Exists`"))]),
    ),
    ("tolerations[].value", Text(names::label_value)),
    ("tolerations[].effect", Known(EFFECTS)),
];

pub(super) const EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];

const SELECTORS: &[Line] = &[
    ("selectors", MaxItems(32)),
    ("selectors[].cel", Required("")),
    ("selectors[].cel.expression", With(expression)),
];
const CONFIG: &[Line] = &[("config", MaxItems(32)), ("config[]", Like(OPAQUE))];
pub(super) const OPAQUE: &[Line] = &[
    ("opaque", Required("")),
    ("opaque.driver", storage::DRIVER_NAME),
    ("opaque.parameters", When(Value::is_null, &[("", Required(""))])),
    ("opaque.parameters", With(small)),
];

/// Bytes of an expression, and of what only a driver understands.
const LONGEST: usize = 10 * 1024;

pub(super) fn small(errors: &mut Errors, data: &Value, path: &Path<'_>) {
    if data.to_string().len() > LONGEST {
        errors.add(FieldError::too_long(path, LONGEST));
    }
}

static DEVICE: LazyLock<Environment> = LazyLock::new(|| {
    let facts = || Type::map(Type::map(Type::dynamic()));
    let fields = [("driver", Type::text()), ("attributes", facts()), ("capacity", facts())];
    Environment::new().with("device", Type::object("kubernetes.DRADevice", fields))
});

/// It is read as the scheduler reads it; whether its types fit shows with the devices.
fn expression(errors: &mut Errors, source: &Value, path: &Path<'_>) {
    let source = source.as_str().unwrap_or_default();
    if source.len() > LONGEST {
        errors.add(FieldError::too_long(path, LONGEST));
    } else if let Err(error) = DEVICE.parse(source) {
        errors.add(FieldError::invalid(path, source, format!("compilation failed: {error}")));
    }
}

fn either(errors: &mut Errors, request: &Value, path: &Path<'_>) {
    let why = "exactly one of `exactly` or `firstAvailable` is required";
    match (has(request, "exactly"), items(request, "firstAvailable").is_empty()) {
        (false, true) => errors.add(FieldError::required(path, why)),
        (true, false) => errors.must(path, (), false, &format!("{why}, but multiple fields are set")),
        _ => {}
    }
}

fn attribute(errors: &mut Errors, name: &Value, path: &Path<'_>) {
    let Some(name) = name.as_str().filter(|name| !name.is_empty()) else { return };
    device_slice::fact_name(errors, name, path);
    errors.must(path, name, name.contains('/'), "must include a domain");
}

fn references(errors: &mut Errors, devices: &Value, path: &Path<'_>) {
    for (path, holder) in each(devices, path, "constraints").chain(each(devices, path, "config")) {
        each(holder, &path, "requests").for_each(|(path, name)| reference(errors, name, &path, devices));
    }
}

/// `request` or `request/alternative`, among those of `devices`.
pub(super) fn reference(errors: &mut Errors, name: &Value, path: &Path<'_>, devices: &Value) {
    let name = name.as_str().unwrap_or_default();
    let (mut found, mut list) = (Some(devices), "requests");
    for part in name.splitn(3, '/') {
        if name.matches('/').count() < 2 {
            errors.complaints(path, name, names::dns1123_label(part));
        }
        // Longer lists are refused anyway.
        found = found.and_then(|holder| items(holder, list).iter().take(64).find(|it| it["name"] == part));
        list = "firstAvailable";
    }
    let why = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
    errors.must(path, name, found.is_some(), why);
}
