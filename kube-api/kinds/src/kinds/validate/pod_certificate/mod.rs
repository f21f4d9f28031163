//! Validates PodCertificateRequests, and the `podCertificate` projected volume source for which the kubelet
//! creates them.

mod issued;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::field::FieldError;
use p521::ecdsa::signature::Verifier;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;

use super::certificate::signer_name_errors;
use super::check::FieldConstraint::{Format, Immutable, MaxBytes, Required, RequiredFormat, Supported, With};
use super::ingress::validate_domain_prefixed_path;
use super::{ErrorList, FieldPath, FieldRule, formats, names, number, text};
use crate::kinds::metadata;

pub(super) use issued::STATUS;

pub(super) const REQUEST: &[FieldRule] = &[
    ("spec!.signerName", RequiredFormat(signer_name_errors)),
    ("spec!.podName|serviceAccountName|nodeName", RequiredFormat(names::dns1123_subdomain)),
    ("spec!.podUID|serviceAccountUID|nodeUID", Required("")),
    ("spec.podUID|serviceAccountUID|nodeUID", MaxBytes(128)),
    ("spec.unverifiedUserAnnotations", With(validate_user_annotations)),
    ("spec!", With(validate_max_expiration)),
    ("spec!", With(validate_stub_csr)),
    ("spec", Immutable),
];

pub(super) const PROJECTION: &[FieldRule] = &[
    ("signerName", RequiredFormat(signer_name_errors)),
    ("keyType", Supported(&["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"])),
    ("userAnnotations", With(validate_user_annotations)),
    ("", With(validate_max_expiration)),
    ("credentialBundlePath|keyPath|certificateChainPath", Format(formats::volume_file_path)),
    ("", With(validate_has_file_path)),
];

/// The fields of a `podCertificate` projection that hold a file path.
pub(super) const FILE_PATH_FIELDS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];
const HOUR: i64 = 3600;
/// The upper limit of `maxExpirationSeconds`, and the lower one that applies to `kubernetes.io` signers.
const MAX_EXPIRATION_SECONDS: i64 = 91 * 24 * HOUR;
const MAX_BUILTIN_EXPIRATION_SECONDS: i64 = 24 * HOUR;
const MAX_STUB_BYTES: usize = 10 * 1024;

fn validate_has_file_path(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    if FILE_PATH_FIELDS.iter().all(|key| text(source, key).is_empty()) {
        let detail = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        errors.add(FieldError::required(path, detail));
    }
}

fn validate_user_annotations(errors: &mut ErrorList, given: &Value, path: &FieldPath<'_>) {
    errors.0.extend(metadata::validate_annotations(Some(given), path));

    // Unlike other annotations, these need a domain prefix. The check above has validated the keys that have one.
    let Some(annotations) = given.as_object() else { return };
    for key in annotations.keys().filter(|key| !key.contains('/')) {
        validate_domain_prefixed_path(errors, &key.as_str().into(), path);
    }
}

/// Validates `maxExpirationSeconds`: at least an hour, and at most one day for `kubernetes.io` signers or 91
/// days for others.
fn validate_max_expiration(errors: &mut ErrorList, holder: &Value, path: &FieldPath<'_>) {
    let Some(seconds) = number(holder, "maxExpirationSeconds") else { return };
    let domain = text(holder, "signerName").split('/').next().unwrap_or_default();
    let is_builtin_signer = domain == "kubernetes.io" || domain.ends_with(".kubernetes.io");
    let max_seconds = if is_builtin_signer { MAX_BUILTIN_EXPIRATION_SECONDS } else { MAX_EXPIRATION_SECONDS };

    let detail = format!("must be in the range [{HOUR}, {max_seconds}]");
    errors.ensure(
        &path.child("maxExpirationSeconds"),
        seconds,
        (HOUR..=max_seconds).contains(&seconds),
        &detail,
    );
}

/// Decodes `stubPKCS10Request`. Invalid base64 gives no bytes, which then fail to parse as a CSR.
fn decode_stub_csr(spec: &Value) -> Vec<u8> {
    STANDARD.decode(text(spec, "stubPKCS10Request")).unwrap_or_default()
}

/// Validates `stubPKCS10Request`, whose signature proves that the kubelet holds the private key.
fn validate_stub_csr(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let bytes = decode_stub_csr(spec);
    let path = &path.child("stubPKCS10Request");
    if bytes.len() > MAX_STUB_BYTES {
        errors.add(FieldError::too_long(path, MAX_STUB_BYTES));
        return;
    }
    if let Err(error) = verify_stub_csr(&bytes) {
        errors.invalid(path, "<value omitted>", &error.to_string());
    }
}

/// The reason why a stub CSR is rejected, as clients see it.
#[derive(Debug, thiserror::Error)]
enum StubCsrError {
    #[error("must be a valid PKCS#10 CSR")]
    Malformed(#[source] X509Error),
    #[error("the key must be RSA of 3072 or 4096 bits, ECDSA on P-256, P-384 or P-521, or Ed25519")]
    UnsupportedKey,
    #[error("invalid signature")]
    InvalidSignature(#[source] X509Error),
    #[error("invalid signature")]
    InvalidP521Signature(#[source] p521::ecdsa::signature::Error),
}

/// Verifies the key type and the signature of a CSR in DER.
fn verify_stub_csr(der: &[u8]) -> Result<(), StubCsrError> {
    let (_, request) =
        X509CertificationRequest::from_der(der).map_err(|error| StubCsrError::Malformed(error.into()))?;
    let key = &request.certification_request_info.subject_pki;
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());

    let is_supported = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => {
            // DER puts a zero byte before a positive integer whose highest bit is set.
            let modulus_bytes = rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
            matches!(modulus_bytes * 8, 3072 | 4096)
        }
        // `x509_parser` verifies with ring, which lacks P-521.
        Ok(PublicKey::EC(point)) if curve == Some(OID_NIST_EC_P521) => {
            return verify_p521_signature(&request, point.data()).map_err(StubCsrError::InvalidP521Signature);
        }
        Ok(PublicKey::EC(_)) => curve.is_some_and(|curve| [OID_EC_P256, OID_NIST_EC_P384].contains(&curve)),
        _ => key.algorithm.algorithm == OID_SIG_ED25519,
    };
    if !is_supported {
        return Err(StubCsrError::UnsupportedKey);
    }
    request.verify_signature().map_err(StubCsrError::InvalidSignature)
}

fn verify_p521_signature(
    request: &X509CertificationRequest<'_>,
    public_key: &[u8],
) -> Result<(), p521::ecdsa::signature::Error> {
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(public_key)?;
    let signature = p521::ecdsa::Signature::from_der(&request.signature_value.data)?;
    key.verify(request.certification_request_info.raw, &signature)
}
