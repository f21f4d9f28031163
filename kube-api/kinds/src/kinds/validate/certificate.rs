//! Requests for certificates.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::field::FieldError;
use serde_json::Value;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

use super::check::Check::{AtLeast, Known, Required, Unique, With};
use super::formats::Format;
use super::{Check, Errors, Line, Path, Reach, each, names, text};

pub(super) const REQUEST: &[Line] = &[
    ("spec!", With(certificate_request)),
    ("spec!.usages", Required("")),
    ("spec.usages[]", Known(USAGES)),
    ("spec.usages", Unique("")),
    ("spec!.signerName", Required("")),
    ("spec.signerName", Check::Format(signer_name)),
    ("spec.expirationSeconds", AtLeast(600, "may not specify a duration less than 600 seconds (10 minutes)")),
];

#[rustfmt::skip]
const USAGES: &[&str] = &[
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment",
    "decipher only", "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel",
    "ipsec user", "key agreement", "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime",
    "server auth", "signing", "timestamping",
];

fn certificate_request(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let given = text(spec, "request");
    let bytes = STANDARD.decode(given).unwrap_or_default();
    let detail = match x509_parser::pem::parse_x509_pem(&bytes) {
        Ok((_, pem)) if pem.label == "CERTIFICATE REQUEST" => {
            match X509CertificationRequest::from_der(&pem.contents) {
                Ok((_, request)) if request.verify_signature().is_ok() => return,
                Ok(_) => "x509: certificate request signature is not valid",
                Err(_) => "x509: malformed certificate request",
            }
        }
        _ => "PEM block type must be CERTIFICATE REQUEST",
    };
    errors.add(FieldError::invalid(path.to("request"), spec["request"].clone(), detail));
}

/// `example.com/name`: who signs.
pub(super) fn signer_name(name: &str) -> Vec<String> {
    let mut parts = name.split('/');
    let (Some(domain), Some(path), None) = (parts.next(), parts.next(), parts.next()) else {
        return vec![
            "must be a fully qualified domain and path of the form 'example.com/signer-name'".to_owned(),
        ];
    };
    let mut complaints = Vec::new();
    for (part, check) in [(domain, names::dns1123_label as Format), (path, names::dns1123_subdomain)] {
        let wrong = part.split('.').find_map(|label| Some((label, check(label).into_iter().next()?)));
        complaints.extend(wrong.map(|(label, why)| format!("validating label {label:?}: {why}")));
    }
    if !domain.contains('.') {
        complaints.push("should be a domain with at least two segments separated by dots".to_owned());
    }
    complaints
}

/// What can be said of a request, and whether it can be taken back.
const CONDITIONS: [(&str, bool); 3] = [("Approved", true), ("Denied", true), ("Failed", false)];

/// The conditions of a type.
fn of_type<'v>(request: &'v Value, ty: &str) -> Vec<&'v Value> {
    let list = request.at("/status/conditions").and_then(Value::as_array).into_iter().flatten();
    list.filter(|condition| text(condition, "type") == ty).collect()
}

fn conditions(errors: &mut Errors, request: &Value, old: &Value) {
    const PATH: &str = "status.conditions";
    let status = request.get("status").unwrap_or(&Value::Null);
    let mut seen = BTreeSet::new();
    for (path, condition) in each(status, &Path::new("status"), "conditions") {
        let ty = text(condition, "type");
        errors.required(condition, &path, "type");
        let decided = CONDITIONS.iter().any(|(known, _)| *known == ty);
        let known: &[&str] = if decided { &["True"] } else { &["False", "True", "Unknown"] };
        errors.one_of(condition, &path, "status", known);
        if !seen.insert(ty) {
            errors.add(FieldError::duplicate(path.to("type"), ty));
        }
    }
    if seen.contains("Approved") && seen.contains("Denied") {
        let detail = "Approved and Denied conditions are mutually exclusive";
        errors.add(FieldError::invalid(PATH, "Denied", detail));
    }
    for (ty, _) in CONDITIONS {
        if of_type(request, ty).len() < of_type(old, ty).len() {
            let detail = format!("updates may not remove a condition of type {ty:?}");
            errors.add(FieldError::forbidden(PATH, detail));
        }
    }
}

/// What is wrong with a decision about a request.
pub(in crate::kinds) fn approved(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    conditions(&mut errors, new, old);
    errors.0
}

/// What is wrong with what a signer says about a request: it signs, and decides nothing.
pub(super) fn signed(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    conditions(&mut errors, new, old);
    for (ty, _) in CONDITIONS.into_iter().filter(|(_, is_decision)| *is_decision) {
        let (now, then) = (of_type(new, ty), of_type(old, ty));
        let what = match now.len().cmp(&then.len()) {
            Ordering::Greater => "add",
            Ordering::Equal if now != then => "modify",
            _ => continue,
        };
        let detail = format!("updates may not {what} a condition of type {ty:?}");
        errors.add(FieldError::forbidden("status.conditions", detail));
    }
    let certificate =
        |object: &Value| object.at("/status/certificate").and_then(Value::as_str).unwrap_or("").to_owned();
    let (now, then) = (certificate(new), certificate(old));
    if now != then && !then.is_empty() {
        let detail = "updates may not modify existing certificate content";
        errors.add(FieldError::forbidden("status.certificate", detail));
    }
    if now != then
        && let Some(detail) = not_certificates(&now)
    {
        errors.add(FieldError::invalid("status.certificate", "<certificate data>", detail));
    }
    errors.0
}

/// Why base64 text is no chain of certificates.
fn not_certificates(encoded: &str) -> Option<String> {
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
    (count == 0).then(|| "must contain at least one CERTIFICATE PEM block".to_owned())
}
