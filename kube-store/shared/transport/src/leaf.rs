//! Adapts a peer's leaf certificate so that webpki accepts it.
//!
//! Go accepts two kinds of leaf certificate that webpki rejects outright: X.509 version 1, which
//! `openssl x509 -req` creates, and `CA:TRUE`, which `openssl req -x509` sets. webpki gets a copy that
//! differs only in that field, so that it still builds the chain and checks validity periods, key usages and
//! name constraints. The issuer's signature is verified over the original bytes.

use rustls::CertificateError;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS;
use x509_parser::x509::X509Version;

// DER tags.
const BOOLEAN: u8 = 0x01;
const SEQUENCE: u8 = 0x30;

const TRUE: u8 = 0xff;
const FALSE: u8 = 0x00;
/// The bit that marks the first byte of a DER length as the number of bytes that follow.
const LONG_FORM: u8 = 0x80;
/// The `version` field of an X.509 v3 certificate: `[0] { INTEGER 2 }`. Version 1 omits the field.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

/// A peer's certificate, parsed and in the form that webpki accepts.
pub(crate) struct LeafCertificate<'c> {
    pub(crate) original: X509Certificate<'c>,
    /// The DER that is passed to webpki: the original certificate, or a patched copy if webpki would reject
    /// the original.
    pub(crate) der: CertificateDer<'c>,
}

impl<'c> LeafCertificate<'c> {
    pub(crate) fn parse(der: &'c [u8]) -> Result<Self, CertificateError> {
        let Ok(([], original)) = X509Certificate::from_der(der) else {
            return Err(CertificateError::BadEncoding);
        };
        let copy = if original.version() == X509Version::V1 {
            patch_to_version_3(der)
        } else {
            clear_ca_flag(der, &original)
        };
        Ok(Self { original, der: copy.map_or_else(|| der.into(), Into::into) })
    }

    /// Wraps the signature algorithms so that they verify the original certificate when webpki passes them
    /// the copy that was patched for it.
    pub(crate) fn algorithms(
        &self,
        all: &[&'static dyn SignatureVerificationAlgorithm],
    ) -> Vec<OriginalCertSignatureVerifier<'_>> {
        let copy = split_tbs_certificate(&self.der).map_or(&[][..], |(signed, _)| signed);
        let original = self.original.tbs_certificate.as_ref();
        all.iter()
            .map(|algorithm| OriginalCertSignatureVerifier { algorithm: *algorithm, copy, original })
            .collect()
    }
}

/// A signature algorithm that substitutes the `original` signed bytes for their patched `copy`.
#[derive(Debug)]
pub(crate) struct OriginalCertSignatureVerifier<'l> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    copy: &'l [u8],
    original: &'l [u8],
}

impl SignatureVerificationAlgorithm for OriginalCertSignatureVerifier<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // webpki also verifies the intermediate certificates with this algorithm, and those are not patched.
        let signed = if message == self.copy { self.original } else { message };
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Splits a certificate into its `TBSCertificate` and the signature fields that follow.
fn split_tbs_certificate(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let (_, sequence) = Any::from_der(certificate).ok()?;
    let fields = sequence.data;
    let (signature, _) = Any::from_der(fields).ok()?;
    fields.split_at_checked(fields.len() - signature.len())
}

/// Returns a copy of a version 1 certificate with the `version` field of version 3.
fn patch_to_version_3(certificate: &[u8]) -> Option<Vec<u8>> {
    let (signed, signature) = split_tbs_certificate(certificate)?;
    let (_, tbs_certificate) = Any::from_der(signed).ok()?;
    let patched = der_sequence(&[&VERSION_3, tbs_certificate.data]);
    Some(der_sequence(&[&patched, signature]))
}

/// Returns a copy of a certificate with `CA:FALSE`, or `None` if it does not have `CA:TRUE`.
fn clear_ca_flag(certificate: &[u8], parsed: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let Ok(Some(constraints)) = parsed.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS) else {
        return None;
    };
    // Each tag is followed by the length of its value.
    let [SEQUENCE, _, BOOLEAN, 1, is_ca @ TRUE, ..] = constraints.value else { return None };

    // The parsed extension borrows from `certificate`, so its address gives the offset.
    let offset = certificate.iter().position(|byte| std::ptr::eq(byte, is_ca))?;
    let mut copy = certificate.to_vec();
    copy[offset] = FALSE;
    Some(copy)
}

/// Encodes a `SEQUENCE` whose content is the concatenation of `parts`.
fn der_sequence(parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let is_short_form = matches!(length[..], [byte] if byte < LONG_FORM);

    let mut sequence = vec![SEQUENCE];
    if !is_short_form {
        sequence.push(LONG_FORM | length.len() as u8);
    }
    sequence.extend(length);
    sequence.extend(content);
    sequence
}
