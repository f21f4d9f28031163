//! Validates a CRD's name, group and `spec.names`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use kube_api_values::names::{dns1035_label, dns1123_subdomain};
use serde_json::Value;

use crate::crd::definition::items;
use crate::crd::names::validate_kind_name;

/// Validates that a CRD's name is `<plural>.<group>`.
pub(super) fn validate_object_name(crd: &Value) -> Option<FieldError> {
    let name = meta(crd, "name");
    let expected = [text(crd, "/spec/names/plural"), text(crd, "/spec/group")].join(".");
    let detail = r#"must be spec.names.plural+"."+spec.group"#;
    (name != expected).then(|| FieldError::invalid("metadata.name", name, detail))
}

pub(super) fn validate_group(group: &str) -> Option<FieldError> {
    const PATH: &str = "spec.group";
    let messages = dns1123_subdomain(group);
    if group.is_empty() {
        Some(FieldError::required(PATH, ""))
    } else if !messages.is_empty() {
        Some(FieldError::invalid(PATH, group, messages.join(",")))
    } else if !group.contains('.') {
        Some(FieldError::invalid(PATH, group, "should be a domain with at least one dot"))
    } else {
        None
    }
}

pub(super) fn validate_required(spec: &Value) -> Vec<FieldError> {
    let missing = ["plural", "singular", "kind", "listKind"].into_iter();
    let missing = missing.filter(|key| text(spec, &format!("/names/{key}")).is_empty());
    missing.map(|key| FieldError::required(format!("spec.names.{key}"), "")).collect()
}

/// Validates the non-empty names in `spec.names` or `status.acceptedNames`.
pub(super) fn validate(names: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut label = |path: String, name: &str| {
        let messages = dns1035_label(name);
        if !messages.is_empty() {
            errors.push(FieldError::invalid(path, name, messages.join(",")));
        }
    };
    for key in ["plural", "singular"] {
        let name = text(names, &format!("/{key}"));
        if !name.is_empty() {
            label(format!("{path}.{key}"), name);
        }
    }
    for key in ["shortNames", "categories"] {
        for (at, name) in items(names, &format!("/{key}")).iter().enumerate() {
            label(format!("{path}.{key}[{at}]"), name.as_str().unwrap_or_default());
        }
    }
    let kind = text(names, "/kind");
    let list = text(names, "/listKind");
    for (key, name) in [("kind", kind), ("listKind", list)] {
        let message = validate_kind_name(name).filter(|_| !name.is_empty());
        errors.extend(message.map(|detail| FieldError::invalid(format!("{path}.{key}"), name, detail)));
    }
    if !kind.is_empty() && kind == list {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(format!("{path}.listKind"), list, detail));
    }
    errors
}
