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

fn terminal_condition(status: &Value) -> &str {
    items(status, "conditions").first().map_or("", |condition| text(condition, "type"))
}

fn validate_status_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let new_status = &new["status"];
    let old_status = &old["status"];
    let has_more = new_status.as_object().is_some_and(|status| status.keys().any(|key| key != "conditions"));
    let detail = match (terminal_condition(old_status), terminal_condition(new_status)) {
        _ if new_status == old_status => return Vec::new(),
        ("", "Issued") => return validate_issued(new_status, &old["spec"]).0,
        ("", _) if !has_more => return Vec::new(),
        ("", "") => "status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\"",
        ("", _) => {
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
        }
        _ => "immutable after PodCertificateRequest is issued, denied, or failed",
    };
    vec![FieldError::invalid(STATUS_PATH, "<value omitted>", detail)]
}

fn validate_issued(status: &Value, spec: &Value) -> ErrorList {
    let mut errors = ErrorList::default();
    let chain = text(status, "certificateChain");
    let blocks: Option<Vec<Pem>> = Pem::iter_from_buffer(chain.as_bytes()).map(Result::ok).collect();
    let parsed = blocks.iter().flatten().map(|it| it.parse_x509().ok().filter(|_| it.label == "CERTIFICATE"));
    let message = match parsed.collect::<Option<Vec<_>>>().unwrap_or_default().first() {
        None => Some("must consist of one or more X.509 certificates in PEM".to_owned()),
        Some(leaf) => {
            validate_times(&mut errors, status, leaf);
            request_mismatch(leaf, spec)
        }
    };
    errors.add_invalid(
        &STATUS_PATH.child("certificateChain"),
        "<value omitted>",
        message.into_iter().collect(),
    );
    errors
}

/// Returns the reason why a certificate's key or lifetime does not match the request, if any.
fn request_mismatch(leaf: &X509Certificate<'_>, spec: &Value) -> Option<String> {
    let bytes = decode_stub_csr(spec);
    let max_seconds = number(spec, "maxExpirationSeconds").unwrap_or(24 * HOUR);
    let key =
        X509CertificationRequest::from_der(&bytes).map(|(_, it)| it.certification_request_info.subject_pki);
    if !key.is_ok_and(|key| key.subject_public_key == leaf.public_key().subject_public_key) {
        return Some("leaf certificate was not issued to the requested public key".to_owned());
    }
    let seconds = leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp();
    let detail = || {
        format!("leaf certificate lifetime must be from 1 hour to spec.maxExpirationSeconds ({max_seconds})")
    };
    (!(HOUR..=max_seconds).contains(&seconds)).then(detail)
}

fn validate_times(errors: &mut ErrorList, status: &Value, leaf: &X509Certificate<'_>) {
    let from = leaf.validity().not_before.timestamp();
    let to = leaf.validity().not_after.timestamp();
    for (key, allowed, detail) in [
        ("notBefore", from..=from, "must be set to the NotBefore time encoded in the leaf certificate"),
        ("notAfter", to..=to, "must be set to the NotAfter time encoded in the leaf certificate"),
        (
            "beginRefreshAt",
            from + REFRESH_MARGIN_SECONDS..=to - REFRESH_MARGIN_SECONDS,
            "must be in the range [notBefore+10min, notAfter-10min]",
        ),
    ] {
        let is_valid =
            text(status, key).parse().is_ok_and(|time: Timestamp| allowed.contains(&time.as_second()));
        errors.ensure(&STATUS_PATH.child(key), &status[key], is_valid, detail);
    }
}
