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
    // The signer's prefix, up to the last colon, is not part of the DNS name.
    ("name", Format(|name| names::dns1123_subdomain(name.rsplit(':').next().unwrap_or(name)))),
    ("labelSelector", Invalid("labelSelector must be unset if name is specified")),
];

const MAX_BYTES: usize = 1 << 20;

fn validate_name_or_signer(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    let has_name = has(source, "name");
    let has_signer = has(source, "signerName");
    if has_name && has_signer {
        errors.invalid(path, source, "only one of name and signerName may be used");
    } else if !has_name && !has_signer {
        errors.add(FieldError::required(path, "either name or signerName must be specified"));
    }
}

/// A bundle's name must start with its signer's name, so that other signers cannot claim that name.
fn validate_bundle_name(errors: &mut ErrorList, bundle: &Value, _: &FieldPath<'_>) {
    let name = text(&bundle["metadata"], "name");
    let signer = text(&bundle["spec"], "signerName");
    errors.add_invalid(&FieldPath::new("metadata.name"), name, bundle_name_errors(name, signer));
}

fn bundle_name_errors(name: &str, signer: &str) -> Vec<String> {
    if signer.is_empty() {
        if name.contains(':') {
            return vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()];
        }
        return names::dns1123_subdomain(name);
    }

    // A name cannot contain a slash, so the bundles of `example.com/signer` start with `example.com:signer:`.
    let prefix = format!("{}:", signer.replace('/', ":"));
    match name.strip_prefix(&prefix) {
        Some(rest) => names::dns1123_subdomain(rest),
        None => {
            vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")]
        }
    }
}

fn validate_trust_anchors(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let bundle = text(spec, "trustBundle");
    let path = &path.child("trustBundle");
    if bundle.len() > MAX_BYTES {
        errors.add(FieldError::too_long(path, MAX_BYTES));
        return;
    }

    if let Some(detail) = trust_anchors_error(bundle) {
        // Omit the trust bundle's PEM text from the error: it might contain a private key.
        errors.invalid(path, "<value omitted>", &detail);
    }
}

/// Returns the error message if `bundle` is not a non-empty list of distinct CA certificates in PEM.
fn trust_anchors_error(bundle: &str) -> Option<String> {
    let mut seen = BTreeSet::new();
    for (index, block) in Pem::iter_from_buffer(bundle.as_bytes()).enumerate() {
        let Ok(block) = block else {
            return Some(format!("entry {index} is malformed or has PEM block headers"));
        };
        if block.label != "CERTIFICATE" {
            return Some(format!("entry {index} has bad block type: {}", block.label));
        }
        let Ok(is_ca) = block.parse_x509().map(|certificate| certificate.is_ca()) else {
            return Some(format!("entry {index} does not parse as X.509"));
        };
        if !is_ca {
            return Some(format!("entry {index} does not have the CA bit set"));
        }
        if !seen.insert(block.contents) {
            return Some(format!("entry {index} is a duplicate trust anchor"));
        }
    }

    if seen.is_empty() {
        return Some("at least one trust anchor must be provided".to_owned());
    }
    None
}
