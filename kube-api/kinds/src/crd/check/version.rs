//! The versions of a definition, and what they have in common.

use kube_api_schema::field::FieldError;
use kube_api_schema::names::dns1035_label;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

use super::schema;
use crate::crd::columns::{FORMATS, TYPES};
use crate::crd::definition::{is_true, items};

/// How many fields can be selected by.
const MAX_SELECTABLE: usize = 8;

/// What a version says of itself, and where upstream shows it when all say the same.
const PARTS: [(&str, &str); 4] = [
    ("schema", "validation"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

fn is_shared(spec: &Value, part: &str) -> bool {
    let mut versions = items(spec, "/versions").iter().map(|version| version.get(part));
    let first = versions.next();
    first.is_some() && versions.all(|other| Some(other) == first)
}

/// What is wrong with the versions, apart from what they have in common.
pub(super) fn all(spec: &Value) -> Vec<FieldError> {
    let (mut errors, versions) = (Vec::new(), items(spec, "/versions"));
    for (at, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{at}]");
        if version.at("/schema/openAPIV3Schema").is_none_or(Value::is_null) {
            errors.push(FieldError::required(format!("{path}.schema.openAPIV3Schema"), ""));
        }
    }
    for (at, version) in versions.iter().enumerate() {
        let (path, name) = (format!("spec.versions[{at}]"), text(version, "/name"));
        let complaints = dns1035_label(name);
        if !complaints.is_empty() {
            errors.push(FieldError::invalid(format!("{path}.name"), name, complaints.join(",")));
        }
        errors.extend(deprecation(version, &path));
        for (part, _) in PARTS.iter().filter(|(part, _)| !is_shared(spec, part)) {
            errors.extend(one(version, part, &format!("{path}.{part}")));
        }
    }
    let name = |version: &Value| version.get("name").cloned();
    let mut names: Vec<_> =
        versions.iter().map(name).map(|name| name.unwrap_or_default().to_string()).collect();
    names.sort();
    if names.windows(2).any(|pair| pair[0] == pair[1]) {
        errors.push(about_all(versions, "must contain unique version names"));
    }
    if versions.iter().filter(|version| is_true(version, "/storage")).count() != 1 {
        errors.push(about_all(versions, "must have exactly one version marked as storage version"));
    }
    errors
}

/// What is wrong with what all versions have in common.
pub(super) fn shared(spec: &Value) -> Vec<FieldError> {
    let Some(version) = items(spec, "/versions").first() else { return Vec::new() };
    let shared = PARTS.iter().filter(|(part, _)| is_shared(spec, part));
    shared.flat_map(|(part, shown)| one(version, part, &format!("spec.{shown}"))).collect()
}

/// The list as Go shows it.
fn about_all(versions: &[Value], detail: &str) -> FieldError {
    let shown = versions.iter().map(|version| {
        let of = |key: &str| version.get(key).cloned().unwrap_or(json!(false));
        format!(
            r#"{{"Name":{},"Served":{},"Storage":{},"Deprecated":{},"DeprecationWarning":null,"Schema":null,"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}}"#,
            version.get("name").unwrap_or(&json!("")),
            of("served"),
            of("storage"),
            of("deprecated"),
        )
    });
    let shown = match versions {
        [] => "null".to_owned(),
        _ => format!("[{}]", shown.collect::<Vec<_>>().join(",")),
    };
    let mut error = FieldError::invalid("spec.versions", Value::Null, format!("{shown}: {detail}"));
    error.value = None;
    error
}

fn one(version: &Value, part: &str, path: &str) -> Vec<FieldError> {
    let has_status = version.at("/subresources/status").is_some_and(Value::is_object);
    match part {
        "schema" => {
            let schema = version.at("/schema/openAPIV3Schema").filter(|schema| schema.is_object());
            schema.map_or_else(Vec::new, |s| schema::root(s, &format!("{path}.openAPIV3Schema"), has_status))
        }
        "subresources" => scale(version, path),
        "additionalPrinterColumns" => {
            let columns = items(version, "/additionalPrinterColumns").iter().enumerate();
            columns.flat_map(|(at, column)| self::column(column, &format!("{path}[{at}]"))).collect()
        }
        _ => selectable(version, path),
    }
}

fn deprecation(version: &Value, path: &str) -> Option<FieldError> {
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

/// What is wrong with a path that should begin with one of these.
fn json_path(path: String, given: &str, roots: &[&str], detail: &str) -> Option<FieldError> {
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

fn scale(version: &Value, path: &str) -> Vec<FieldError> {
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
            json_path(format!("{path}.scale.{key}"), given, roots, detail)
        })
        .collect()
}

fn column(column: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if text(column, "/name").is_empty() {
        errors.push(FieldError::required(format!("{path}.name"), ""));
    }
    let (ty, format) = (text(column, "/type"), text(column, "/format"));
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
    errors.extend(json_path(format!("{path}.JSONPath"), text(column, "/jsonPath"), &[], ""));
    errors
}

fn selectable(version: &Value, path: &str) -> Vec<FieldError> {
    let (mut errors, fields) = (Vec::new(), items(version, "/selectableFields"));
    let schema = version.at("/schema/openAPIV3Schema").unwrap_or(&Value::Null);
    for (at, field) in fields.iter().enumerate() {
        let (path, given) = (format!("{path}[{at}].jsonPath"), text(field, "/jsonPath"));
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
    if fields.len() > MAX_SELECTABLE {
        errors.push(FieldError::too_many(path, fields.len(), MAX_SELECTABLE));
    }
    errors
}
