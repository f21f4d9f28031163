//! Validates a CRD's name, group and `spec.names`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use kube_api_values::names::{dns1035_label, dns1123_subdomain};
use serde_json::Value;

use crate::crd::definition::items;
use crate::crd::names::validate_kind_name;

/// Validates that a CRD's name is `<plural>.<group>`.
pub(super) fn validate_object_name(crd: &Value, errors: &mut Vec<FieldError>) {
    let name = meta(crd, "name");
    let expected = format!("{}.{}", text(crd, "/spec/names/plural"), text(crd, "/spec/group"));
    if name != expected {
        errors.push(FieldError::invalid(
            "metadata.name",
            name,
            r#"must be spec.names.plural+"."+spec.group"#,
        ));
    }
}

pub(super) fn validate_group(group: &str, errors: &mut Vec<FieldError>) {
    const PATH: &str = "spec.group";

    let messages = dns1123_subdomain(group);
    if group.is_empty() {
        errors.push(FieldError::required(PATH, ""));
    } else if !messages.is_empty() {
        errors.push(FieldError::invalid(PATH, group, messages.join(",")));
    } else if !group.contains('.') {
        errors.push(FieldError::invalid(PATH, group, "should be a domain with at least one dot"));
    }
}

/// Validates that `spec.names` is complete. `status.acceptedNames` need not be.
pub(super) fn validate_required(spec: &Value, errors: &mut Vec<FieldError>) {
    for key in ["plural", "singular", "kind", "listKind"] {
        if text(spec, &format!("/names/{key}")).is_empty() {
            errors.push(FieldError::required(format!("spec.names.{key}"), ""));
        }
    }
}

/// Validates the non-empty names in `spec.names` or `status.acceptedNames`.
pub(super) fn validate(names: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for key in ["plural", "singular"] {
        let name = names[key].as_str().unwrap_or_default();
        if !name.is_empty() {
            validate_label(format!("{path}.{key}"), name, errors);
        }
    }

    for key in ["shortNames", "categories"] {
        for (at, name) in items(names, &format!("/{key}")).iter().enumerate() {
            validate_label(format!("{path}.{key}[{at}]"), name.as_str().unwrap_or_default(), errors);
        }
    }

    for key in ["kind", "listKind"] {
        let name = names[key].as_str().unwrap_or_default();
        if !name.is_empty()
            && let Some(detail) = validate_kind_name(name)
        {
            errors.push(FieldError::invalid(format!("{path}.{key}"), name, detail));
        }
    }

    let list_kind = text(names, "/listKind");
    if !list_kind.is_empty() && list_kind == text(names, "/kind") {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(format!("{path}.listKind"), list_kind, detail));
    }
}

/// Validates a name that must be a DNS-1035 label.
pub(super) fn validate_label(path: String, name: &str, errors: &mut Vec<FieldError>) {
    let messages = dns1035_label(name);
    if !messages.is_empty() {
        errors.push(FieldError::invalid(path, name, messages.join(",")));
    }
}
