//! Validates a PodCertificateRequest's status: the signer sets it once, and an issued certificate must match
//! the request.

use jiff::Timestamp;
use kube_api_schema::field::FieldError;
use serde_json::Value;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

use super::super::check::FieldConstraint::{Include, MaxBytes, MaxItems, Supported, Update};
use super::super::{ErrorList, FieldPath, FieldRule, items, number, status, text};
use super::{HOUR, decode_stub_csr};

pub(in super::super) const STATUS: &[FieldRule] = &[
    ("status.conditions", MaxItems(1)),
    ("status.conditions[].type", Supported(&["Issued", "Denied", "Failed"])),
    ("status.conditions[].status", Supported(&["True"])),
    ("status", Include(status::CONDITIONS)),
    ("status.certificateChain", MaxBytes(100 * 1024)),
    ("", Update(validate_status_update)),
];

const STATUS_PATH: &FieldPath<'static> = &FieldPath::new("status");
/// The minimum distance in seconds between `beginRefreshAt` and each end of the certificate's validity period.
const REFRESH_MARGIN_SECONDS: i64 = 600;

/// Returns the type of the request's only condition; `None` while the signer has not decided.
fn terminal_condition(status: &Value) -> Option<&str> {
    let condition = items(status, "conditions").first()?;
    condition["type"].as_str().filter(|ty| !ty.is_empty())
}

fn validate_status_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let new_status = &new["status"];
    let old_status = &old["status"];
    if new_status == old_status {
        return Vec::new();
    }
    if terminal_condition(old_status).is_some() {
        return reject_status("immutable after PodCertificateRequest is issued, denied, or failed");
    }

    let condition = terminal_condition(new_status);
    if condition == Some("Issued") {
        return validate_issued(new_status, &old["spec"]).0;
    }

    // All other fields describe the certificate, so only an issued request may have them.
    let has_certificate_fields =
        new_status.as_object().is_some_and(|status| status.keys().any(|key| key != "conditions"));
    if !has_certificate_fields {
        return Vec::new();
    }

    let detail = if condition.is_some() {
        "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
    } else {
        "status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\""
    };
    reject_status(detail)
}

fn reject_status(detail: &str) -> Vec<FieldError> {
    vec![FieldError::invalid(STATUS_PATH, "<value omitted>", detail)]
}

fn validate_issued(status: &Value, spec: &Value) -> ErrorList {
    let mut errors = ErrorList::default();
    let path = &STATUS_PATH.child("certificateChain");

    // A chain with a malformed block gets the same error as an empty one.
    let chain = text(status, "certificateChain");
    let blocks = Pem::iter_from_buffer(chain.as_bytes()).collect::<Result<Vec<_>, _>>().unwrap_or_default();
    let Some(leaf) = parse_leaf(&blocks) else {
        errors.invalid(path, "<value omitted>", "must consist of one or more X.509 certificates in PEM");
        return errors;
    };

    validate_times(&mut errors, status, &leaf);
    if let Some(detail) = request_mismatch(&leaf, spec) {
        errors.invalid(path, "<value omitted>", &detail);
    }
    errors
}

/// Returns the first certificate of a chain, provided that every block is a valid certificate.
fn parse_leaf(blocks: &[Pem]) -> Option<X509Certificate<'_>> {
    if blocks.iter().any(|block| block.label != "CERTIFICATE") {
        return None;
    }
    let certificates: Vec<_> = blocks.iter().map(|block| block.parse_x509().ok()).collect::<Option<_>>()?;
    certificates.into_iter().next()
}

/// Returns the reason why a certificate's key or lifetime does not match the request, if any.
fn request_mismatch(leaf: &X509Certificate<'_>, spec: &Value) -> Option<String> {
    let bytes = decode_stub_csr(spec);
    let key = X509CertificationRequest::from_der(&bytes)
        .map(|(_, request)| request.certification_request_info.subject_pki);
    if !key.is_ok_and(|key| key.subject_public_key == leaf.public_key().subject_public_key) {
        return Some("leaf certificate was not issued to the requested public key".to_owned());
    }

    let max_seconds = number(spec, "maxExpirationSeconds").unwrap_or(24 * HOUR);
    let lifetime = leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp();
    if !(HOUR..=max_seconds).contains(&lifetime) {
        return Some(format!(
            "leaf certificate lifetime must be from 1 hour to spec.maxExpirationSeconds ({max_seconds})"
        ));
    }
    None
}

/// Validates the timestamps in the status against the validity period of the certificate.
fn validate_times(errors: &mut ErrorList, status: &Value, leaf: &X509Certificate<'_>) {
    let not_before = leaf.validity().not_before.timestamp();
    if unix_seconds(status, "notBefore") != Some(not_before) {
        let detail = "must be set to the NotBefore time encoded in the leaf certificate";
        errors.invalid(&STATUS_PATH.child("notBefore"), &status["notBefore"], detail);
    }

    let not_after = leaf.validity().not_after.timestamp();
    if unix_seconds(status, "notAfter") != Some(not_after) {
        let detail = "must be set to the NotAfter time encoded in the leaf certificate";
        errors.invalid(&STATUS_PATH.child("notAfter"), &status["notAfter"], detail);
    }

    let refresh_window = not_before + REFRESH_MARGIN_SECONDS..=not_after - REFRESH_MARGIN_SECONDS;
    if !unix_seconds(status, "beginRefreshAt").is_some_and(|time| refresh_window.contains(&time)) {
        let detail = "must be in the range [notBefore+10min, notAfter-10min]";
        errors.invalid(&STATUS_PATH.child("beginRefreshAt"), &status["beginRefreshAt"], detail);
    }
}

/// Returns a timestamp field in seconds since the epoch; `None` if it is absent or malformed.
fn unix_seconds(status: &Value, key: &str) -> Option<i64> {
    text(status, key).parse::<Timestamp>().ok().map(|time| time.as_second())
}
