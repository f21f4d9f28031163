//! Validates a CRD's `spec.versions`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names::dns1035_label;
use serde_json::{Value, json};

use super::schema;
use crate::crd::columns::{FORMATS, TYPES};
use crate::crd::definition::{is_true, items};

/// The maximum number of `selectableFields` in a version.
const MAX_SELECTABLE_FIELDS: usize = 8;

/// The per-version fields, each with the top-level name under which upstream reports it when it is equal in
/// all versions.
const PER_VERSION_FIELDS: [(&str, &str); 4] = [
    ("schema", "validation"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

fn is_shared(spec: &Value, field: &str) -> bool {
    let mut versions = items(spec, "/versions").iter().map(|version| version.get(field));
    let first = versions.next();
    first.is_some() && versions.all(|other| Some(other) == first)
}

/// Validates the versions, except for the fields that are equal in all of them.
pub(super) fn validate_versions(spec: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let versions = items(spec, "/versions");
    for (at, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{at}]");
        if version.at("/schema/openAPIV3Schema").is_none_or(Value::is_null) {
            errors.push(FieldError::required(format!("{path}.schema.openAPIV3Schema"), ""));
        }
    }
    for (at, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{at}]");
        let name = text(version, "/name");
        let messages = dns1035_label(name);
        if !messages.is_empty() {
            errors.push(FieldError::invalid(format!("{path}.name"), name, messages.join(",")));
        }
        errors.extend(validate_deprecation_warning(version, &path));
        for (field, _) in PER_VERSION_FIELDS.iter().filter(|(field, _)| !is_shared(spec, field)) {
            errors.extend(validate_version_field(version, field, &format!("{path}.{field}")));
        }
    }
    let name = |version: &Value| version.get("name").cloned();
    let mut names: Vec<_> =
        versions.iter().map(name).map(|name| name.unwrap_or_default().to_string()).collect();
    names.sort();
    if names.windows(2).any(|pair| pair[0] == pair[1]) {
        errors.push(versions_error(versions, "must contain unique version names"));
    }
    if versions.iter().filter(|version| is_true(version, "/storage")).count() != 1 {
        errors.push(versions_error(versions, "must have exactly one version marked as storage version"));
    }
    errors
}

/// Validates the fields that are equal in all versions.
pub(super) fn validate_shared_fields(spec: &Value) -> Vec<FieldError> {
    let Some(version) = items(spec, "/versions").first() else { return Vec::new() };
    let shared = PER_VERSION_FIELDS.iter().filter(|(field, _)| is_shared(spec, field));
    shared
        .flat_map(|(field, top_level_name)| {
            validate_version_field(version, field, &format!("spec.{top_level_name}"))
        })
        .collect()
}

/// Creates an error on `spec.versions`, with the list formatted as upstream prints it.
fn versions_error(versions: &[Value], detail: &str) -> FieldError {
    let formatted = versions.iter().map(|version| {
        let of = |key: &str| version.get(key).cloned().unwrap_or(json!(false));
        format!(
            r#"{{"Name":{},"Served":{},"Storage":{},"Deprecated":{},"DeprecationWarning":null,"Schema":null,"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}}"#,
            version.get("name").unwrap_or(&json!("")),
            of("served"),
            of("storage"),
            of("deprecated"),
        )
    });
    let formatted = match versions {
        [] => "null".to_owned(),
        _ => format!("[{}]", formatted.collect::<Vec<_>>().join(",")),
    };
    let mut error = FieldError::invalid("spec.versions", Value::Null, format!("{formatted}: {detail}"));
    error.value = None;
    error
}

fn validate_version_field(version: &Value, field: &str, path: &str) -> Vec<FieldError> {
    let has_status = version.at("/subresources/status").is_some_and(Value::is_object);
    match field {
        "schema" => {
            let schema = version.at("/schema/openAPIV3Schema").filter(|schema| schema.is_object());
            schema.map_or_else(Vec::new, |s| {
                schema::validate_root(s, &format!("{path}.openAPIV3Schema"), has_status)
            })
        }
        "subresources" => validate_scale(version, path),
        "additionalPrinterColumns" => {
            let columns = items(version, "/additionalPrinterColumns").iter().enumerate();
            columns.flat_map(|(at, column)| self::validate_column(column, &format!("{path}[{at}]"))).collect()
        }
        _ => validate_selectable_fields(version, path),
    }
}

fn validate_deprecation_warning(version: &Value, path: &str) -> Option<FieldError> {
    let warning = version.get("deprecationWarning").and_then(Value::as_str)?;
    let detail = if !is_true(version, "/deprecated") {
        "can only be set for deprecated versions".to_owned()
    } else if warning.len() > 256 {
        "must be <= 256 characters long".to_owned()
    } else if warning.is_empty() {
        "must not be an empty string".to_owned()
    } else {
        let (at, _) = warning.char_indices().find(|(_, c)| c.is_control())?;
        format!("must only contain printable UTF-8 characters; non-printable character found at index {at}")
    };
    Some(FieldError::invalid(format!("{path}.deprecationWarning"), warning, detail))
}

/// Validates a simple JSON path that must start with one of `roots`, if any are given.
fn validate_json_path(path: String, given: &str, roots: &[&str], detail: &str) -> Option<FieldError> {
    if given.is_empty() {
        Some(FieldError::required(path, ""))
    } else if !given.starts_with('.') {
        Some(FieldError::invalid(path, given, "must be a simple json path starting with ."))
    } else if !roots.is_empty() && !roots.iter().any(|root| given.starts_with(root)) {
        Some(FieldError::invalid(path, given, detail))
    } else {
        None
    }
}

fn validate_scale(version: &Value, path: &str) -> Vec<FieldError> {
    let Some(scale) = version.at("/subresources/scale").filter(|scale| scale.is_object()) else {
        return Vec::new();
    };
    let rules: [(&str, &[&str], &str); 3] = [
        ("specReplicasPath", &[".spec."], "should be a json path under .spec"),
        ("statusReplicasPath", &[".status."], "should be a json path under .status"),
        ("labelSelectorPath", &[".spec.", ".status."], "should be a json path under either .spec or .status"),
    ];
    let given =
        rules.into_iter().map(|(key, roots, detail)| (key, text(scale, &format!("/{key}")), roots, detail));
    let given = given.filter(|(key, given, ..)| *key != "labelSelectorPath" || !given.is_empty());
    given
        .filter_map(|(key, given, roots, detail)| {
            validate_json_path(format!("{path}.scale.{key}"), given, roots, detail)
        })
        .collect()
}

fn validate_column(column: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if text(column, "/name").is_empty() {
        errors.push(FieldError::required(format!("{path}.name"), ""));
    }
    let ty = text(column, "/type");
    let format = text(column, "/format");
    let types = format!("must be one of {}", TYPES.join(","));
    if ty.is_empty() {
        errors.push(FieldError::required(format!("{path}.type"), types));
    } else if !TYPES.contains(&ty) {
        errors.push(FieldError::invalid(format!("{path}.type"), ty, types));
    }
    if !format.is_empty() && !FORMATS.contains(&format) {
        let detail = format!("must be one of {}", FORMATS.join(","));
        errors.push(FieldError::invalid(format!("{path}.format"), format, detail));
    }
    errors.extend(validate_json_path(format!("{path}.JSONPath"), text(column, "/jsonPath"), &[], ""));
    errors
}

fn validate_selectable_fields(version: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let fields = items(version, "/selectableFields");
    let schema = version.at("/schema/openAPIV3Schema").unwrap_or(&Value::Null);
    for (at, field) in fields.iter().enumerate() {
        let path = format!("{path}[{at}].jsonPath");
        let given = text(field, "/jsonPath");
        let mut steps = given.strip_prefix('.').unwrap_or_default().split('.');
        let found = steps.try_fold(schema, |schema, step| schema.get("properties")?.get(step));
        let invalid = |detail: &str| Some(FieldError::invalid(path.as_str(), given, detail));
        errors.extend(match found {
            _ if given.is_empty() => Some(FieldError::required(path.as_str(), "")),
            None => invalid("is an invalid path: does not refer to a valid field"),
            Some(_) if given.starts_with(".metadata") => invalid("must not point to fields in metadata"),
            Some(found) if !matches!(text(found, "/type"), "string" | "boolean" | "integer") => invalid(
                "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed.",
            ),
            Some(_) if fields[..at].contains(field) => Some(FieldError::duplicate(path.as_str(), given)),
            Some(_) => None,
        });
    }
    if fields.len() > MAX_SELECTABLE_FIELDS {
        errors.push(FieldError::too_many(path, fields.len(), MAX_SELECTABLE_FIELDS));
    }
    errors
}
