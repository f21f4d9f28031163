//! Validates CertificateSigningRequests.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::field::FieldError;
use serde_json::Value;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

use super::check::FieldConstraint::{AtLeast, OneOfIfSet, Required, Unique, With};
use super::formats::FormatValidator;
use super::{ErrorList, FieldConstraint, FieldPath, FieldRule, each, items, names, text};

pub(super) const SIGNING_REQUEST: &[FieldRule] = &[
    ("spec!", With(validate_request_pem)),
    ("spec!.usages", Required("")),
    ("spec.usages[]", OneOfIfSet(USAGES)),
    ("spec.usages", Unique("")),
    ("spec!.signerName", Required("")),
    ("spec.signerName", FieldConstraint::Format(signer_name_errors)),
    ("spec.expirationSeconds", AtLeast(600, "may not specify a duration less than 600 seconds (10 minutes)")),
];

/// The well-known CSR condition types, which must be `True` and cannot be removed.
const CONDITION_TYPES: [&str; 3] = ["Approved", "Denied", "Failed"];
/// The condition types that only the `approval` subresource may set.
const APPROVAL_CONDITION_TYPES: [&str; 2] = ["Approved", "Denied"];

#[rustfmt::skip]
const USAGES: &[&str] = &[
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment",
    "decipher only", "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel",
    "ipsec user", "key agreement", "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime",
    "server auth", "signing", "timestamping",
];

fn validate_request_pem(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    // Invalid base64 gives no bytes, which are then reported as lacking the PEM block.
    let bytes = STANDARD.decode(text(spec, "request")).unwrap_or_default();
    if let Err(error) = verify_request(&bytes) {
        errors.add(FieldError::invalid(path.child("request"), spec["request"].clone(), error.to_string()));
    }
}

/// The reason why a CSR's `spec.request` is rejected, as clients see it.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    NoRequestBlock,
    #[error("x509: malformed certificate request")]
    Malformed(#[source] X509Error),
    #[error("x509: certificate request signature is not valid")]
    InvalidSignature(#[source] X509Error),
}

/// Verifies that the first PEM block is a PKCS#10 request, signed with the key that it contains.
fn verify_request(pem: &[u8]) -> Result<(), RequestError> {
    let block = match x509_parser::pem::parse_x509_pem(pem) {
        Ok((_, block)) if block.label == "CERTIFICATE REQUEST" => block,
        _ => return Err(RequestError::NoRequestBlock),
    };

    let (_, request) = X509CertificationRequest::from_der(&block.contents)
        .map_err(|error| RequestError::Malformed(error.into()))?;
    request.verify_signature().map_err(RequestError::InvalidSignature)
}

/// Validates a `signerName` of the form `example.com/name`.
pub(super) fn signer_name_errors(name: &str) -> Vec<String> {
    let mut parts = name.split('/');
    let (Some(domain), Some(path), None) = (parts.next(), parts.next(), parts.next()) else {
        return vec![
            "must be a fully qualified domain and path of the form 'example.com/signer-name'".to_owned(),
        ];
    };
    let mut messages = Vec::new();
    if let Some(message) = first_label_error(domain, names::dns1123_label) {
        messages.push(message);
    }
    if let Some(message) = first_label_error(path, names::dns1123_subdomain) {
        messages.push(message);
    }
    if !domain.contains('.') {
        messages.push("should be a domain with at least two segments separated by dots".to_owned());
    }
    messages
}

/// Returns the message for the first dot-separated label of `name` that `validate` rejects.
fn first_label_error(name: &str, validate: FormatValidator) -> Option<String> {
    for label in name.split('.') {
        if let Some(reason) = validate(label).first() {
            return Some(format!("validating label {label:?}: {reason}"));
        }
    }
    None
}

/// Returns a CSR's conditions of the given type.
fn conditions_of_type<'v>(request: &'v Value, ty: &str) -> Vec<&'v Value> {
    items(&request["status"], "conditions").iter().filter(|condition| text(condition, "type") == ty).collect()
}

fn validate_conditions(errors: &mut ErrorList, request: &Value, old: &Value) {
    const PATH: &str = "status.conditions";

    let mut seen = BTreeSet::new();
    for (path, condition) in each(&request["status"], &FieldPath::new("status"), "conditions") {
        let ty = text(condition, "type");
        errors.required(condition, &path, "type");
        let statuses: &[&str] =
            if CONDITION_TYPES.contains(&ty) { &["True"] } else { &["False", "True", "Unknown"] };
        errors.one_of(condition, &path, "status", statuses);
        if !seen.insert(ty) {
            errors.add(FieldError::duplicate(path.child("type"), ty));
        }
    }

    if seen.contains("Approved") && seen.contains("Denied") {
        let detail = "Approved and Denied conditions are mutually exclusive";
        errors.add(FieldError::invalid(PATH, "Denied", detail));
    }

    for ty in CONDITION_TYPES {
        if conditions_of_type(request, ty).len() < conditions_of_type(old, ty).len() {
            let detail = format!("updates may not remove a condition of type {ty:?}");
            errors.add(FieldError::forbidden(PATH, detail));
        }
    }
}

/// Validates an update through a CSR's `approval` subresource.
pub(in crate::kinds) fn validate_approval_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    validate_conditions(&mut errors, new, old);
    errors.0
}

/// Validates an update of a CSR's status: a signer may set the certificate, but may not approve or deny the
/// request.
pub(super) fn validate_status_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    validate_conditions(&mut errors, new, old);

    for ty in APPROVAL_CONDITION_TYPES {
        let new_conditions = conditions_of_type(new, ty);
        let old_conditions = conditions_of_type(old, ty);
        let action = match new_conditions.len().cmp(&old_conditions.len()) {
            Ordering::Greater => "add",
            Ordering::Equal if new_conditions != old_conditions => "modify",
            // `validate_conditions` has already reported a removal.
            _ => continue,
        };
        let detail = format!("updates may not {action} a condition of type {ty:?}");
        errors.add(FieldError::forbidden("status.conditions", detail));
    }

    let new_certificate = text(&new["status"], "certificate");
    let old_certificate = text(&old["status"], "certificate");
    if new_certificate != old_certificate {
        if !old_certificate.is_empty() {
            let detail = "updates may not modify existing certificate content";
            errors.add(FieldError::forbidden("status.certificate", detail));
        }
        if let Some(detail) = certificate_chain_error(new_certificate) {
            errors.add(FieldError::invalid("status.certificate", "<certificate data>", detail));
        }
    }
    errors.0
}

/// Returns the reason why base64 text is not a PEM certificate chain, if it is not.
fn certificate_chain_error(encoded: &str) -> Option<String> {
    let bytes = STANDARD.decode(encoded).unwrap_or_default();
    let mut count = 0;
    for block in Pem::iter_from_buffer(&bytes) {
        let Ok(block) = block else { break };
        if block.label != "CERTIFICATE" {
            return Some(format!("only CERTIFICATE PEM blocks are allowed, found {:?}", block.label));
        }
        if X509Certificate::from_der(&block.contents).is_err() {
            return Some("x509: malformed certificate".to_owned());
        }
        count += 1;
    }

    if count == 0 {
        return Some("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    None
}
