//! Checks the `api-approved.kubernetes.io` annotation, which CRDs in the protected `k8s.io` and
//! `kubernetes.io` groups need.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";
const KEP_REFERENCE: &str = "see https://github.com/kubernetes/enhancements/pull/1111";

/// The state of a CRD's API approval annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::crd) enum ApprovalState {
    Approved,
    Bypassed,
    Missing,
    Invalid,
}

/// Whether `group` is `k8s.io`, `kubernetes.io` or a subdomain of either.
pub(in crate::crd) fn is_protected_group(group: &str) -> bool {
    ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

fn annotation(crd: &Value) -> &str {
    let annotations = crd.at("/metadata/annotations");
    annotations
        .and_then(|annotations| annotations.get(APPROVAL_ANNOTATION))
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns a CRD's approval state, with the message for its condition or validation error.
pub(in crate::crd) fn approval_state(crd: &Value) -> (ApprovalState, String) {
    let given = annotation(crd);
    let is_url = given.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some() && uri.host().is_some());
    match given {
        "" => (
            ApprovalState::Missing,
            format!(
                "protected groups must have approval annotation {APPROVAL_ANNOTATION:?}, {KEP_REFERENCE}"
            ),
        ),
        given if given.starts_with("unapproved") => {
            (ApprovalState::Bypassed, format!("not approved: {given:?}"))
        }
        given if is_url => (ApprovalState::Approved, format!("approved in {given}")),
        _ => (
            ApprovalState::Invalid,
            format!(
                "protected groups must have approval annotation {APPROVAL_ANNOTATION:?} with either a URL or a reason starting with \"unapproved\", {KEP_REFERENCE}"
            ),
        ),
    }
}

/// Validates the approval annotation of a CRD in a protected group.
pub(super) fn validate(crd: &Value) -> Option<FieldError> {
    if !is_protected_group(text(crd, "/spec/group")) {
        return None;
    }
    let path = format!("metadata.annotations[{APPROVAL_ANNOTATION}]");
    match approval_state(crd) {
        (ApprovalState::Missing, reason) => Some(FieldError::required(path, reason)),
        (ApprovalState::Invalid, reason) => Some(FieldError::invalid(path, annotation(crd), reason)),
        _ => None,
    }
}
