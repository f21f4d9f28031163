//! Validates DeviceClasses, ResourceClaims and ResourceClaimTemplates (DRA).

use std::sync::LazyLock;

use kube_api_cel::{Environment, MAX_COST, Type};
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtLeast, Format, Immutable, Include, Invalid, MaxItems, NotNegative, OneOf, OneOfIfSet, Required,
    RequiredFormat, Satisfies, StrictFormat, Supported, Unique, When, With,
};
use super::{
    ErrorList, FieldPath, FieldRule, each, has, items, names, pvc, resource_slice, resources, storage,
};

pub(super) const CLASS: &[FieldRule] = &[
    ("spec", Include(SELECTORS)),
    ("spec", Include(CONFIG)),
    (
        "spec.extendedResourceName",
        Satisfies(
            |name| name.as_str().is_some_and(resources::is_extended),
            "must be a valid extended resource name",
        ),
    ),
];
pub(super) const CLAIM: &[FieldRule] = &[("spec.devices", Include(DEVICES)), ("spec", Immutable)];
pub(super) const TEMPLATE: &[FieldRule] = &[
    ("spec.metadata", With(pvc::validate_template_metadata)),
    ("spec.spec.devices", Include(DEVICES)),
    ("spec", Immutable),
];

const DEVICES: &[FieldRule] = &[
    ("requests", MaxItems(32)),
    ("requests[].name", StrictFormat(names::dns1123_label)),
    ("requests[]", With(validate_exactly_or_first_available)),
    ("requests[].firstAvailable", MaxItems(8)),
    ("requests[].firstAvailable[].name", StrictFormat(names::dns1123_label)),
    ("requests[].firstAvailable[]|exactly", Include(DEVICE_REQUEST)),
    ("requests[].firstAvailable", Unique("name")),
    ("requests", Unique("name")),
    ("", With(validate_request_references)),
    ("constraints", MaxItems(32)),
    ("constraints[]|config[].requests", Unique("")),
    ("constraints[]", When(|it| !has(it, "distinctAttribute"), &[("matchAttribute", Required(""))])),
    (
        "constraints[]",
        When(
            |it| has(it, "matchAttribute"),
            &[("distinctAttribute", Invalid("may not be set with matchAttribute"))],
        ),
    ),
    ("constraints[].distinctAttribute", When(Value::is_string, &[("", Required(""))])),
    ("constraints[].matchAttribute|distinctAttribute", With(validate_attribute_name)),
    ("", Include(CONFIG)),
];

/// The checks for an exact device request or a subrequest: its class, selectors, count and tolerations.
const DEVICE_REQUEST: &[FieldRule] = &[
    ("deviceClassName", RequiredFormat(names::dns1123_subdomain)),
    ("", Include(SELECTORS)),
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
    ("capacity.requests[]", NotNegative),
    ("tolerations", MaxItems(16)),
    ("tolerations[].key", Format(names::label_key)),
    ("tolerations[].operator", OneOf(&["Equal", "Exists"])),
    (
        "tolerations[]",
        When(|it| it["operator"] == "Exists", &[("value", Invalid("must be empty for operator `Exists`"))]),
    ),
    ("tolerations[].value", StrictFormat(names::label_value)),
    ("tolerations[].effect", OneOfIfSet(TAINT_EFFECTS)),
];

pub(super) const TAINT_EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];

const SELECTORS: &[FieldRule] = &[
    ("selectors", MaxItems(32)),
    ("selectors[].cel", Required("")),
    ("selectors[].cel.expression", With(validate_selector_expression)),
];
const CONFIG: &[FieldRule] = &[("config", MaxItems(32)), ("config[]", Include(OPAQUE_CONFIG))];
pub(super) const OPAQUE_CONFIG: &[FieldRule] = &[
    ("opaque", Required("")),
    ("opaque.driver", storage::DRIVER_NAME),
    ("opaque.parameters", When(Value::is_null, &[("", Required(""))])),
    ("opaque.parameters", With(validate_data_size)),
];

/// The maximum size in bytes of a CEL selector expression, and of opaque driver data.
const MAX_DATA_BYTES: usize = 10 * 1024;

static SELECTOR_ENVIRONMENT: LazyLock<Environment> = LazyLock::new(Environment::for_device_selectors);

pub(super) fn validate_data_size(errors: &mut ErrorList, data: &Value, path: &FieldPath<'_>) {
    if data.to_string().len() > MAX_DATA_BYTES {
        errors.add(FieldError::too_long(path, MAX_DATA_BYTES));
    }
}

fn validate_selector_expression(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    let source = source.as_str().unwrap_or_default();
    if source.len() > MAX_DATA_BYTES {
        errors.add(FieldError::too_long(path, MAX_DATA_BYTES));
        return;
    }

    match SELECTOR_ENVIRONMENT.compile(source) {
        Err(error) => errors.add(FieldError::invalid(path, source, error.detail())),
        Ok(program) if !is_selector_result(program.result()) => {
            let detail = format!("must evaluate to bool or the unknown type, not {:#}", program.result());
            errors.add(FieldError::invalid(path, source, detail));
        }
        Ok(program) if program.estimated_max_cost() > MAX_COST => {
            errors.add(FieldError::forbidden(path, "too complex, exceeds cost limit"));
        }
        Ok(_) => {}
    }
}

/// Whether a selector may have this type: `bool`, or `any`, which is checked only at evaluation.
fn is_selector_result(result: &Type) -> bool {
    // `Type::is_dynamic` would also accept `dyn`, and `Type` tells the two apart only by their names.
    result.is_bool() || result.to_string() == "any"
}

fn validate_exactly_or_first_available(errors: &mut ErrorList, request: &Value, path: &FieldPath<'_>) {
    let detail = "exactly one of `exactly` or `firstAvailable` is required";
    let has_exactly = has(request, "exactly");
    let has_first_available = !items(request, "firstAvailable").is_empty();
    if has_exactly && has_first_available {
        errors.invalid(path, Value::Null, &format!("{detail}, but multiple fields are set"));
    } else if !has_exactly && !has_first_available {
        errors.add(FieldError::required(path, detail));
    }
}

fn validate_attribute_name(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    let Some(name) = name.as_str().filter(|name| !name.is_empty()) else { return };
    resource_slice::validate_qualified_name(errors, name, path);
    errors.ensure(path, name, name.contains('/'), "must include a domain");
}

fn validate_request_references(errors: &mut ErrorList, devices: &Value, path: &FieldPath<'_>) {
    for (path, entry) in each(devices, path, "constraints").chain(each(devices, path, "config")) {
        for (path, name) in each(entry, &path, "requests") {
            validate_request_reference(errors, name, &path, devices);
        }
    }
}

/// Validates that `name` is `request` or `request/subrequest` for one of the requests in `devices`.
pub(super) fn validate_request_reference(
    errors: &mut ErrorList,
    name: &Value,
    path: &FieldPath<'_>,
    devices: &Value,
) {
    let name = name.as_str().unwrap_or_default();

    // A name with more parts gets only the error below, which explains the format.
    let has_at_most_two_parts = name.split('/').count() <= 2;
    if has_at_most_two_parts {
        for part in name.split('/') {
            errors.add_invalid(path, name, names::dns1123_label(part));
        }
    }

    if find_request(devices, name).is_none() {
        let detail = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        errors.invalid(path, name, detail);
    }
}

/// Looks up `request` or `request/subrequest` in a claim's `devices`.
fn find_request<'v>(devices: &'v Value, name: &str) -> Option<&'v Value> {
    let requests = items(devices, "requests");
    let Some((request_name, subrequest_name)) = name.split_once('/') else {
        return find_by_name(requests, name);
    };

    // Subrequests do not nest.
    if subrequest_name.contains('/') {
        return None;
    }
    let request = find_by_name(requests, request_name)?;
    find_by_name(items(request, "firstAvailable"), subrequest_name)
}

fn find_by_name<'v>(requests: &'v [Value], name: &str) -> Option<&'v Value> {
    // Longer lists are rejected anyway, and searching them for each reference would take quadratic time.
    const MAX_SEARCHED: usize = 64;

    requests.iter().take(MAX_SEARCHED).find(|request| request["name"] == name)
}
