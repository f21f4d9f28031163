//! PodCertificateRequests, and the volume source that makes a kubelet create them.

mod issued;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::field::FieldError;
use p521::ecdsa::signature::Verifier;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;

use super::certificate::signer_name;
use super::check::Check::{Format, Immutable, MaxBytes, Named, Required, Supported, With};
use super::network::domain_prefixed;
use super::{Errors, Line, Path, formats, names, number, text};
use crate::kinds::metadata;

pub(super) use issued::STATUS;

pub(super) const REQUEST: &[Line] = &[
    ("spec!.signerName", Named(signer_name)),
    ("spec!.podName|serviceAccountName|nodeName", Named(names::dns1123_subdomain)),
    ("spec!.podUID|serviceAccountUID|nodeUID", Required("")),
    ("spec.podUID|serviceAccountUID|nodeUID", MaxBytes(128)),
    ("spec.unverifiedUserAnnotations", With(annotations)),
    ("spec!", With(lifetime)),
    ("spec!", With(key)),
    ("spec", Immutable),
];

pub(super) const PROJECTION: &[Line] = &[
    ("signerName", Named(signer_name)),
    ("keyType", Supported(&["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"])),
    ("userAnnotations", With(annotations)),
    ("", With(lifetime)),
    ("credentialBundlePath|keyPath|certificateChainPath", Format(formats::file)),
    ("", With(some_file)),
];

/// The fields of a projection that name a file.
pub(super) const FILES: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];
const HOUR: i64 = 3600;
const MAX_STUB_BYTES: usize = 10 * 1024;

fn some_file(errors: &mut Errors, source: &Value, path: &Path<'_>) {
    if FILES.iter().all(|key| text(source, key).is_empty()) {
        let why = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        errors.add(FieldError::required(path, why));
    }
}

fn annotations(errors: &mut Errors, given: &Value, path: &Path<'_>) {
    errors.0.extend(metadata::annotations(Some(given), path));
    for key in given.as_object().into_iter().flat_map(|map| map.keys()).filter(|key| !key.contains('/')) {
        domain_prefixed(errors, &key.as_str().into(), path);
    }
}

/// Kubernetes' own signers sign for a day, others for 91.
fn lifetime(errors: &mut Errors, holder: &Value, path: &Path<'_>) {
    let Some(seconds) = number(holder, "maxExpirationSeconds") else { return };
    let domain = text(holder, "signerName").split('/').next().unwrap_or_default();
    let days = if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") { 1 } else { 91 };
    let most = days * 24 * HOUR;
    let why = format!("must be in the range [{HOUR}, {most}]");
    errors.must(&path.to("maxExpirationSeconds"), seconds, (HOUR..=most).contains(&seconds), &why);
}

fn stub(spec: &Value) -> Vec<u8> {
    STANDARD.decode(text(spec, "stubPKCS10Request")).unwrap_or_default()
}

/// The signature proves that the kubelet has the private key.
fn key(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let (bytes, path) = (stub(spec), &path.to("stubPKCS10Request"));
    if bytes.len() > MAX_STUB_BYTES {
        return errors.add(FieldError::too_long(path, MAX_STUB_BYTES));
    }
    let fault = match X509CertificationRequest::from_der(&bytes).map(|(_, request)| is_signed(&request)) {
        Err(_) => "must be a valid PKCS#10 CSR",
        Ok(None) => "the key must be RSA of 3072 or 4096 bits, ECDSA on P-256, P-384 or P-521, or Ed25519",
        Ok(Some(false)) => "invalid signature",
        Ok(Some(true)) => return,
    };
    errors.must(path, "<value omitted>", false, fault);
}

/// `None` for a key of another type.
fn is_signed(request: &X509CertificationRequest<'_>) -> Option<bool> {
    let info = &request.certification_request_info;
    let key = &info.subject_pki;
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    let is_known = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => {
            [384, 512].contains(&rsa.modulus.iter().skip_while(|byte| **byte == 0).count())
        }
        // `x509_parser` verifies with ring, which lacks this curve.
        Ok(PublicKey::EC(point)) if curve == Some(OID_NIST_EC_P521) => {
            let signature = p521::ecdsa::Signature::from_der(&request.signature_value.data);
            let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(point.data());
            return Some(key.and_then(|key| key.verify(info.raw, &signature?)).is_ok());
        }
        Ok(PublicKey::EC(_)) => curve.is_some_and(|curve| [OID_EC_P256, OID_NIST_EC_P384].contains(&curve)),
        _ => key.algorithm.algorithm == OID_SIG_ED25519,
    };
    is_known.then(|| request.verify_signature().is_ok())
}
