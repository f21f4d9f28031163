//! Checks the `api-approved.kubernetes.io` annotation, which CRDs in the protected `k8s.io` and
//! `kubernetes.io` groups need.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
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
    matches!(group, "k8s.io" | "kubernetes.io")
        || group.ends_with(".k8s.io")
        || group.ends_with(".kubernetes.io")
}

/// Returns a CRD's approval state, with the message for its condition or validation error.
pub(in crate::crd) fn approval_state(crd: &Value) -> (ApprovalState, String) {
    let given = annotation(crd);
    if given.is_empty() {
        let message = format!(
            "protected groups must have approval annotation {APPROVAL_ANNOTATION:?}, {KEP_REFERENCE}"
        );
        return (ApprovalState::Missing, message);
    }
    if given.starts_with("unapproved") {
        return (ApprovalState::Bypassed, format!("not approved: {given:?}"));
    }
    if is_url(given) {
        return (ApprovalState::Approved, format!("approved in {given}"));
    }

    let message = format!(
        "protected groups must have approval annotation {APPROVAL_ANNOTATION:?} with either a URL or a reason \
         starting with \"unapproved\", {KEP_REFERENCE}"
    );
    (ApprovalState::Invalid, message)
}

/// Validates the approval annotation of a CRD in a protected group.
pub(super) fn validate(crd: &Value, errors: &mut Vec<FieldError>) {
    if !is_protected_group(text(crd, "/spec/group")) {
        return;
    }

    let path = format!("metadata.annotations[{APPROVAL_ANNOTATION}]");
    let (state, message) = approval_state(crd);
    match state {
        ApprovalState::Missing => errors.push(FieldError::required(path, message)),
        ApprovalState::Invalid => errors.push(FieldError::invalid(path, annotation(crd), message)),
        ApprovalState::Approved | ApprovalState::Bypassed => {}
    }
}

fn annotation(crd: &Value) -> &str {
    crd["metadata"]["annotations"][APPROVAL_ANNOTATION].as_str().unwrap_or_default()
}

fn is_url(text: &str) -> bool {
    text.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some() && uri.host().is_some())
}
