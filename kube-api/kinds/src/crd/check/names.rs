//! The names of a definition.

use kube_api_schema::field::FieldError;
use kube_api_schema::names::{dns1035_label, dns1123_subdomain};
use kube_api_schema::object::{meta, text};
use serde_json::Value;

use crate::crd::definition::items;
use crate::crd::names::mixed_case;

/// A definition is called by its plural and its group.
pub(super) fn own(definition: &Value) -> Option<FieldError> {
    let name = meta(definition, "name");
    let right = [text(definition, "/spec/names/plural"), text(definition, "/spec/group")].join(".");
    let detail = r#"must be spec.names.plural+"."+spec.group"#;
    (name != right).then(|| FieldError::invalid("metadata.name", name, detail))
}

pub(super) fn group(group: &str) -> Option<FieldError> {
    const PATH: &str = "spec.group";
    let complaints = dns1123_subdomain(group);
    if group.is_empty() {
        Some(FieldError::required(PATH, ""))
    } else if !complaints.is_empty() {
        Some(FieldError::invalid(PATH, group, complaints.join(",")))
    } else if !group.contains('.') {
        Some(FieldError::invalid(PATH, group, "should be a domain with at least one dot"))
    } else {
        None
    }
}

pub(super) fn required(spec: &Value) -> Vec<FieldError> {
    let missing = ["plural", "singular", "kind", "listKind"].into_iter();
    let missing = missing.filter(|key| text(spec, &format!("/names/{key}")).is_empty());
    missing.map(|key| FieldError::required(format!("spec.names.{key}"), "")).collect()
}

/// What is wrong with names that are given.
pub(super) fn validate(names: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut label = |path: String, name: &str| {
        let complaints = dns1035_label(name);
        if !complaints.is_empty() {
            errors.push(FieldError::invalid(path, name, complaints.join(",")));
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
    let (kind, list) = (text(names, "/kind"), text(names, "/listKind"));
    for (key, name) in [("kind", kind), ("listKind", list)] {
        let complaint = mixed_case(name).filter(|_| !name.is_empty());
        errors.extend(complaint.map(|detail| FieldError::invalid(format!("{path}.{key}"), name, detail)));
    }
    if !kind.is_empty() && kind == list {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(format!("{path}.listKind"), list, detail));
    }
    errors
}
