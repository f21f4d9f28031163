//! Validates a CRD's `spec.versions`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{names, schema};
use crate::crd::columns::{FORMATS, TYPES};
use crate::crd::definition::{is_true, items};

/// The maximum number of `selectableFields` in a version.
const MAX_SELECTABLE_FIELDS: usize = 8;
const MAX_DEPRECATION_WARNING_BYTES: usize = 256;

/// A field that each version has.
struct VersionField {
    name: &'static str,
    /// The name in `spec` under which upstream reports the field when it is equal in all versions.
    shared_name: &'static str,
    /// Validates the field of a version, and reports errors under the given field path.
    validate: fn(&Value, &str, &mut Vec<FieldError>),
}

const VERSION_FIELDS: [VersionField; 4] = [
    VersionField { name: "schema", shared_name: "validation", validate: validate_schema },
    VersionField { name: "subresources", shared_name: "subresources", validate: validate_scale },
    VersionField {
        name: "additionalPrinterColumns",
        shared_name: "additionalPrinterColumns",
        validate: validate_columns,
    },
    VersionField {
        name: "selectableFields",
        shared_name: "selectableFields",
        validate: validate_selectable_fields,
    },
];

/// Validates the versions, except for the fields that are equal in all of them.
pub(super) fn validate_versions(spec: &Value, errors: &mut Vec<FieldError>) {
    let versions = items(spec, "/versions");
    for (at, version) in versions.iter().enumerate() {
        if version["schema"]["openAPIV3Schema"].is_null() {
            errors.push(FieldError::required(format!("spec.versions[{at}].schema.openAPIV3Schema"), ""));
        }
    }

    for (at, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{at}]");
        names::validate_label(format!("{path}.name"), text(version, "/name"), errors);
        validate_deprecation_warning(version, &path, errors);

        for field in &VERSION_FIELDS {
            if !is_shared(versions, field.name) {
                (field.validate)(version, &format!("{path}.{}", field.name), errors);
            }
        }
    }

    let mut version_names: Vec<String> = versions.iter().map(|version| version["name"].to_string()).collect();
    version_names.sort();
    if version_names.array_windows().any(|[one, next]| one == next) {
        errors.push(versions_error(versions, "must contain unique version names"));
    }

    if versions.iter().filter(|version| is_true(version, "/storage")).count() != 1 {
        errors.push(versions_error(versions, "must have exactly one version marked as storage version"));
    }
}

/// Validates the fields that are equal in all versions.
pub(super) fn validate_shared_fields(spec: &Value, errors: &mut Vec<FieldError>) {
    let versions = items(spec, "/versions");
    let Some(first) = versions.first() else { return };

    for field in &VERSION_FIELDS {
        if is_shared(versions, field.name) {
            (field.validate)(first, &format!("spec.{}", field.shared_name), errors);
        }
    }
}

/// Whether a field is equal in all versions.
fn is_shared(versions: &[Value], field: &str) -> bool {
    let Some((first, others)) = versions.split_first() else { return false };
    others.iter().all(|other| other.get(field) == first.get(field))
}

/// Creates an error on `spec.versions`, with the list formatted as upstream prints it.
fn versions_error(versions: &[Value], detail: &str) -> FieldError {
    let formatted: Vec<String> = versions.iter().map(format_version).collect();
    let list = if formatted.is_empty() { "null".to_owned() } else { format!("[{}]", formatted.join(",")) };

    // The detail holds the value already.
    let mut error = FieldError::invalid("spec.versions", Value::Null, format!("{list}: {detail}"));
    error.value = None;
    error
}

fn format_version(version: &Value) -> String {
    format!(
        r#"{{"Name":{},"Served":{},"Storage":{},"Deprecated":{},"DeprecationWarning":null,"Schema":null,"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}}"#,
        version.get("name").unwrap_or(&json!("")),
        version.get("served").unwrap_or(&Value::Bool(false)),
        version.get("storage").unwrap_or(&Value::Bool(false)),
        version.get("deprecated").unwrap_or(&Value::Bool(false)),
    )
}

fn validate_deprecation_warning(version: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let Some(warning) = version["deprecationWarning"].as_str() else { return };

    let detail = if !is_true(version, "/deprecated") {
        "can only be set for deprecated versions".to_owned()
    } else if warning.len() > MAX_DEPRECATION_WARNING_BYTES {
        format!("must be <= {MAX_DEPRECATION_WARNING_BYTES} characters long")
    } else if warning.is_empty() {
        "must not be an empty string".to_owned()
    } else if let Some(at) = warning.find(char::is_control) {
        format!("must only contain printable UTF-8 characters; non-printable character found at index {at}")
    } else {
        return;
    };
    errors.push(FieldError::invalid(format!("{path}.deprecationWarning"), warning, detail));
}

fn validate_schema(version: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let root = &version["schema"]["openAPIV3Schema"];
    if root.is_object() {
        let has_status = version["subresources"]["status"].is_object();
        errors.extend(schema::validate_root(root, &format!("{path}.openAPIV3Schema"), has_status));
    }
}

fn validate_scale(version: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let scale = &version["subresources"]["scale"];
    if !scale.is_object() {
        return;
    }

    let spec_replicas = text(scale, "/specReplicasPath");
    validate_json_path(format!("{path}.scale.specReplicasPath"), spec_replicas, Root::Spec, errors);

    let status_replicas = text(scale, "/statusReplicasPath");
    validate_json_path(format!("{path}.scale.statusReplicasPath"), status_replicas, Root::Status, errors);

    let selector = text(scale, "/labelSelectorPath");
    if !selector.is_empty() {
        validate_json_path(format!("{path}.scale.labelSelectorPath"), selector, Root::SpecOrStatus, errors);
    }
}

/// The part of an object that a JSON path must point into.
#[derive(Clone, Copy)]
enum Root {
    Any,
    Spec,
    Status,
    SpecOrStatus,
}

fn validate_json_path(path: String, given: &str, root: Root, errors: &mut Vec<FieldError>) {
    if given.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    if !given.starts_with('.') {
        errors.push(FieldError::invalid(path, given, "must be a simple json path starting with ."));
        return;
    }

    let is_in_spec = given.starts_with(".spec.");
    let is_in_status = given.starts_with(".status.");
    let detail = match root {
        Root::Spec if !is_in_spec => "should be a json path under .spec",
        Root::Status if !is_in_status => "should be a json path under .status",
        Root::SpecOrStatus if !is_in_spec && !is_in_status => {
            "should be a json path under either .spec or .status"
        }
        _ => return,
    };
    errors.push(FieldError::invalid(path, given, detail));
}

fn validate_columns(version: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for (at, column) in items(version, "/additionalPrinterColumns").iter().enumerate() {
        validate_column(column, &format!("{path}[{at}]"), errors);
    }
}

fn validate_column(column: &Value, path: &str, errors: &mut Vec<FieldError>) {
    if text(column, "/name").is_empty() {
        errors.push(FieldError::required(format!("{path}.name"), ""));
    }

    let ty = text(column, "/type");
    let detail = format!("must be one of {}", TYPES.join(","));
    if ty.is_empty() {
        errors.push(FieldError::required(format!("{path}.type"), detail));
    } else if !TYPES.contains(&ty) {
        errors.push(FieldError::invalid(format!("{path}.type"), ty, detail));
    }

    let format = text(column, "/format");
    if !format.is_empty() && !FORMATS.contains(&format) {
        let detail = format!("must be one of {}", FORMATS.join(","));
        errors.push(FieldError::invalid(format!("{path}.format"), format, detail));
    }

    validate_json_path(format!("{path}.JSONPath"), text(column, "/jsonPath"), Root::Any, errors);
}

fn validate_selectable_fields(version: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let fields = items(version, "/selectableFields");
    let schema = version.at("/schema/openAPIV3Schema").unwrap_or(&Value::Null);

    for (at, field) in fields.iter().enumerate() {
        let path = format!("{path}[{at}].jsonPath");
        let given = text(field, "/jsonPath");
        if given.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }
        let Some(field_schema) = schema_at(schema, given) else {
            errors.push(FieldError::invalid(
                path,
                given,
                "is an invalid path: does not refer to a valid field",
            ));
            continue;
        };

        if given.starts_with(".metadata") {
            errors.push(FieldError::invalid(path, given, "must not point to fields in metadata"));
        } else if !matches!(text(field_schema, "/type"), "string" | "boolean" | "integer") {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings \
                          with formats are allowed.";
            errors.push(FieldError::invalid(path, given, detail));
        } else if fields[..at].contains(field) {
            errors.push(FieldError::duplicate(path, given));
        }
    }

    if fields.len() > MAX_SELECTABLE_FIELDS {
        errors.push(FieldError::too_many(path, fields.len(), MAX_SELECTABLE_FIELDS));
    }
}

/// Returns the schema of the field at a simple JSON path, such as `.spec.color`.
fn schema_at<'s>(mut schema: &'s Value, json_path: &str) -> Option<&'s Value> {
    for name in json_path.strip_prefix('.').unwrap_or_default().split('.') {
        schema = schema.get("properties")?.get(name)?;
    }
    Some(schema)
}
