//! Validates `ClusterTrustBundle` objects and the projected volume source that mounts them into pods.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;
use x509_parser::pem::Pem;

use super::certificate::signer_name_errors;
use super::check::FieldConstraint::{
    Format, Immutable, Invalid, Required, RequiredFormat, StrictFormat, When, With,
};
use super::{ErrorList, FieldPath, FieldRule, formats, has, label_selector, names, text};

pub(super) const BUNDLE: &[FieldRule] = &[
    ("", With(validate_bundle_name)),
    ("spec.signerName", Format(signer_name_errors)),
    ("spec!", With(validate_trust_anchors)),
    ("spec.signerName", Immutable),
];

pub(super) const PROJECTION: &[FieldRule] = &[
    ("", With(validate_name_or_signer)),
    ("", When(|it| has(it, "name"), BY_NAME)),
    ("signerName", StrictFormat(signer_name_errors)),
    ("labelSelector", With(label_selector)),
    ("path", RequiredFormat(formats::volume_file_path)),
];
const BY_NAME: &[FieldRule] = &[
    ("name", Required("must be a valid object name")),
    ("name", Format(|name| names::dns1123_subdomain(name.rsplit(':').next().unwrap_or(name)))),
    ("labelSelector", Invalid("labelSelector must be unset if name is specified")),
];

const MAX_BYTES: usize = 1 << 20;

fn validate_name_or_signer(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    match (has(source, "name"), has(source, "signerName")) {
        (false, false) => {
            errors.add(FieldError::required(path, "either name or signerName must be specified"))
        }
        (name, signer) => {
            errors.ensure(path, source, name != signer, "only one of name and signerName may be used")
        }
    }
}

/// A bundle's name must start with its signer's name, so that other signers cannot claim that name.
fn validate_bundle_name(errors: &mut ErrorList, bundle: &Value, _: &FieldPath<'_>) {
    let name = text(&bundle["metadata"], "name");
    let signer = text(&bundle["spec"], "signerName");
    let prefix = if signer.is_empty() { String::new() } else { format!("{}:", signer.replace('/', ":")) };
    let messages = match name.strip_prefix(&prefix) {
        None => {
            vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")]
        }
        Some(_) if signer.is_empty() && name.contains(':') => {
            vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()]
        }
        Some(rest) => names::dns1123_subdomain(rest),
    };
    errors.add_invalid(&FieldPath::new("metadata.name"), name, messages);
}

fn validate_trust_anchors(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let bundle = text(spec, "trustBundle");
    let path = &path.child("trustBundle");
    if bundle.len() > MAX_BYTES {
        return errors.add(FieldError::too_long(path, MAX_BYTES));
    }
    let mut seen = BTreeSet::new();
    let error = Pem::iter_from_buffer(bundle.as_bytes()).enumerate().find_map(|(at, block)| {
        let detail = match block {
            Err(_) => "is malformed or has PEM block headers".to_owned(),
            Ok(block) if block.label != "CERTIFICATE" => format!("has bad block type: {}", block.label),
            Ok(block) => match block.parse_x509().map(|certificate| certificate.is_ca()) {
                Err(_) => "does not parse as X.509".to_owned(),
                Ok(false) => "does not have the CA bit set".to_owned(),
                Ok(true) if seen.insert(block.contents) => return None,
                Ok(true) => "is a duplicate trust anchor".to_owned(),
            },
        };
        Some(format!("entry {at} {detail}"))
    });
    let error =
        error.or_else(|| seen.is_empty().then(|| "at least one trust anchor must be provided".to_owned()));
    // Omit the trust bundle's PEM text from the error: it might contain a private key.
    errors.add_invalid(path, "<value omitted>", error.into_iter().collect());
}
