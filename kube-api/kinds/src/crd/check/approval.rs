//! Groups that belong to the Kubernetes community want an approval.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

const ANNOTATION: &str = "api-approved.kubernetes.io";
const ENHANCEMENT: &str = "see https://github.com/kubernetes/enhancements/pull/1111";

/// What the annotation of a definition says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::crd) enum Approval {
    Given,
    Bypassed,
    Missing,
    Invalid,
}

/// Whether the group is one of them.
pub(in crate::crd) fn is_protected(group: &str) -> bool {
    ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

fn annotation(definition: &Value) -> &str {
    let annotations = definition.at("/metadata/annotations");
    annotations
        .and_then(|annotations| annotations.get(ANNOTATION))
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// The approval and what to say about it.
pub(in crate::crd) fn of(definition: &Value) -> (Approval, String) {
    let given = annotation(definition);
    let is_address =
        given.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some() && uri.host().is_some());
    match given {
        "" => (
            Approval::Missing,
            format!("protected groups must have approval annotation {ANNOTATION:?}, {ENHANCEMENT}"),
        ),
        given if given.starts_with("unapproved") => (Approval::Bypassed, format!("not approved: {given:?}")),
        given if is_address => (Approval::Given, format!("approved in {given}")),
        _ => (
            Approval::Invalid,
            format!(
                "protected groups must have approval annotation {ANNOTATION:?} with either a URL or a reason starting with \"unapproved\", {ENHANCEMENT}"
            ),
        ),
    }
}

/// What is wrong with the approval of a definition.
pub(super) fn validate(definition: &Value) -> Option<FieldError> {
    if !is_protected(text(definition, "/spec/group")) {
        return None;
    }
    let path = format!("metadata.annotations[{ANNOTATION}]");
    match of(definition) {
        (Approval::Missing, reason) => Some(FieldError::required(path, reason)),
        (Approval::Invalid, reason) => Some(FieldError::invalid(path, annotation(definition), reason)),
        _ => None,
    }
}
