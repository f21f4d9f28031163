//! A signer's answer to a PodCertificateRequest: it is given once, and a certificate is the one that was asked for.

use jiff::Timestamp;
use kube_api_schema::field::FieldError;
use serde_json::Value;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

use super::super::check::Check::{Like, MaxBytes, MaxItems, Supported, Update};
use super::super::{Errors, Line, Path, items, number, status, text};
use super::{HOUR, stub};

pub(in super::super) const STATUS: &[Line] = &[
    ("status.conditions", MaxItems(1)),
    ("status.conditions[].type", Supported(&["Issued", "Denied", "Failed"])),
    ("status.conditions[].status", Supported(&["True"])),
    ("status", Like(status::CONDITIONS)),
    ("status.certificateChain", MaxBytes(100 * 1024)),
    ("", Update(answered)),
];

const HERE: &Path<'static> = &Path::new("status");
/// Seconds between a renewal and both ends of a certificate's life.
const MARGIN: i64 = 600;

fn answer(status: &Value) -> &str {
    items(status, "conditions").first().map_or("", |condition| text(condition, "type"))
}

fn answered(new: &Value, old: &Value) -> Vec<FieldError> {
    let (now, then) = (&new["status"], &old["status"]);
    let has_more = now.as_object().is_some_and(|status| status.keys().any(|key| key != "conditions"));
    let why = match (answer(then), answer(now)) {
        _ if now == then => return Vec::new(),
        ("", "Issued") => return issued(now, &old["spec"]).0,
        ("", _) if !has_more => return Vec::new(),
        ("", "") => "status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\"",
        ("", _) => {
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
        }
        _ => "immutable after PodCertificateRequest is issued, denied, or failed",
    };
    vec![FieldError::invalid(HERE, "<value omitted>", why)]
}

fn issued(status: &Value, spec: &Value) -> Errors {
    let (mut errors, chain) = (Errors::default(), text(status, "certificateChain"));
    let blocks: Option<Vec<Pem>> = Pem::iter_from_buffer(chain.as_bytes()).map(Result::ok).collect();
    let parsed = blocks.iter().flatten().map(|it| it.parse_x509().ok().filter(|_| it.label == "CERTIFICATE"));
    let fault = match parsed.collect::<Option<Vec<_>>>().unwrap_or_default().first() {
        None => Some("must consist of one or more X.509 certificates in PEM".to_owned()),
        Some(leaf) => {
            times(&mut errors, status, leaf);
            mismatch(leaf, spec)
        }
    };
    errors.complaints(&HERE.to("certificateChain"), "<value omitted>", fault.into_iter().collect());
    errors
}

/// Why a certificate is not what was asked for.
fn mismatch(leaf: &X509Certificate<'_>, spec: &Value) -> Option<String> {
    let (bytes, most) = (stub(spec), number(spec, "maxExpirationSeconds").unwrap_or(24 * HOUR));
    let key =
        X509CertificationRequest::from_der(&bytes).map(|(_, it)| it.certification_request_info.subject_pki);
    if !key.is_ok_and(|key| key.subject_public_key == leaf.public_key().subject_public_key) {
        return Some("leaf certificate was not issued to the requested public key".to_owned());
    }
    let seconds = leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp();
    let why =
        || format!("leaf certificate lifetime must be from 1 hour to spec.maxExpirationSeconds ({most})");
    (!(HOUR..=most).contains(&seconds)).then(why)
}

fn times(errors: &mut Errors, status: &Value, leaf: &X509Certificate<'_>) {
    let (from, to) = (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp());
    for (key, allowed, why) in [
        ("notBefore", from..=from, "must be set to the NotBefore time encoded in the leaf certificate"),
        ("notAfter", to..=to, "must be set to the NotAfter time encoded in the leaf certificate"),
        (
            "beginRefreshAt",
            from + MARGIN..=to - MARGIN,
            "must be in the range [notBefore+10min, notAfter-10min]",
        ),
    ] {
        let holds =
            text(status, key).parse().is_ok_and(|time: Timestamp| allowed.contains(&time.as_second()));
        errors.must(&HERE.to(key), &status[key], holds, why);
    }
}
