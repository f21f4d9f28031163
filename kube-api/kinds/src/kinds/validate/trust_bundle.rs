//! ClusterTrustBundles, and the volume source that shows them to pods.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;
use x509_parser::pem::Pem;

use super::certificate::signer_name;
use super::check::Check::{Format, Immutable, Invalid, Named, Required, Text, When, With};
use super::{Errors, Line, Path, formats, has, label_selector, names, text};

pub(super) const BUNDLE: &[Line] = &[
    ("", With(named)),
    ("spec.signerName", Format(signer_name)),
    ("spec!", With(anchors)),
    ("spec.signerName", Immutable),
];

pub(super) const PROJECTION: &[Line] = &[
    ("", With(one_selection)),
    ("", When(|it| has(it, "name"), BY_NAME)),
    ("signerName", Text(signer_name)),
    ("labelSelector", With(label_selector)),
    ("path", Named(formats::file)),
];
const BY_NAME: &[Line] = &[
    ("name", Required("must be a valid object name")),
    ("name", Format(|name| names::dns1123_subdomain(name.rsplit(':').next().unwrap_or(name)))),
    ("labelSelector", Invalid("labelSelector must be unset if name is specified")),
];

const MAX_BYTES: usize = 1 << 20;

fn one_selection(errors: &mut Errors, source: &Value, path: &Path<'_>) {
    match (has(source, "name"), has(source, "signerName")) {
        (false, false) => {
            errors.add(FieldError::required(path, "either name or signerName must be specified"))
        }
        (name, signer) => {
            errors.must(path, source, name != signer, "only one of name and signerName may be used")
        }
    }
}

/// A signer's bundles begin with its name, so that nobody else can take theirs.
fn named(errors: &mut Errors, bundle: &Value, _: &Path<'_>) {
    let (name, signer) = (text(&bundle["metadata"], "name"), text(&bundle["spec"], "signerName"));
    let prefix = if signer.is_empty() { String::new() } else { format!("{}:", signer.replace('/', ":")) };
    let complaints = match name.strip_prefix(&prefix) {
        None => {
            vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")]
        }
        Some(_) if signer.is_empty() && name.contains(':') => {
            vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()]
        }
        Some(rest) => names::dns1123_subdomain(rest),
    };
    errors.complaints(&Path::new("metadata.name"), name, complaints);
}

fn anchors(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let (bundle, path) = (text(spec, "trustBundle"), &path.to("trustBundle"));
    if bundle.len() > MAX_BYTES {
        return errors.add(FieldError::too_long(path, MAX_BYTES));
    }
    let mut seen = BTreeSet::new();
    let fault = Pem::iter_from_buffer(bundle.as_bytes()).enumerate().find_map(|(at, block)| {
        let why = match block {
            Err(_) => "is malformed or has PEM block headers".to_owned(),
            Ok(block) if block.label != "CERTIFICATE" => format!("has bad block type: {}", block.label),
            Ok(block) => match block.parse_x509().map(|certificate| certificate.is_ca()) {
                Err(_) => "does not parse as X.509".to_owned(),
                Ok(false) => "does not have the CA bit set".to_owned(),
                Ok(true) if seen.insert(block.contents) => return None,
                Ok(true) => "is a duplicate trust anchor".to_owned(),
            },
        };
        Some(format!("entry {at} {why}"))
    });
    let fault =
        fault.or_else(|| seen.is_empty().then(|| "at least one trust anchor must be provided".to_owned()));
    // What was sent may hold a private key.
    errors.complaints(path, "<value omitted>", fault.into_iter().collect());
}
