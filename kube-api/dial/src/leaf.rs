//! A peer's own certificate in a form that webpki takes.
//!
//! Go accepts two kinds that webpki refuses on sight: version 1, which `openssl x509 -req` makes, and `CA:TRUE`, which
//! `openssl req -x509` sets. webpki gets a copy that differs in this one field, so that it still builds the chain and checks dates,
//! purposes and name constraints. The issuer's signature is verified over the original bytes.

use rustls::CertificateError;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS;
use x509_parser::x509::X509Version;

const SEQUENCE: u8 = 0x30;
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

pub(crate) struct Leaf<'c> {
    pub(crate) original: X509Certificate<'c>,
    /// What webpki is shown.
    pub(crate) der: CertificateDer<'c>,
}

impl<'c> Leaf<'c> {
    pub(crate) fn parse(der: &'c [u8]) -> Result<Self, CertificateError> {
        let Ok(([], original)) = X509Certificate::from_der(der) else {
            return Err(CertificateError::BadEncoding);
        };
        let copy =
            if original.version() == X509Version::V1 { as_version_3(der) } else { as_no_ca(der, &original) };
        Ok(Self { original, der: copy.map_or_else(|| der.into(), Into::into) })
    }

    /// The same algorithms, which verify the original when they are asked about the copy.
    pub(crate) fn algorithms(
        &self,
        all: &[&'static dyn SignatureVerificationAlgorithm],
    ) -> Vec<Restoring<'_>> {
        let copy = parts(&self.der).map_or(&[][..], |(signed, _)| signed);
        let original = self.original.tbs_certificate.as_ref();
        all.iter().map(|algorithm| Restoring { algorithm: *algorithm, copy, original }).collect()
    }
}

#[derive(Debug)]
pub(crate) struct Restoring<'l> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    copy: &'l [u8],
    original: &'l [u8],
}

impl SignatureVerificationAlgorithm for Restoring<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.algorithm.verify_signature(
            key,
            if message == self.copy { self.original } else { message },
            signature,
        )
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// The signed part of a certificate, and what follows it.
fn parts(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let whole = Any::from_der(certificate).ok()?.1.data;
    let (rest, _) = Any::from_der(whole).ok()?;
    whole.split_at_checked(whole.len() - rest.len())
}

fn as_version_3(certificate: &[u8]) -> Option<Vec<u8>> {
    let (signed, signature) = parts(certificate)?;
    let fields = Any::from_der(signed).ok()?.1.data;
    Some(sequence(&[&sequence(&[&VERSION_3, fields]), signature]))
}

fn as_no_ca(certificate: &[u8], parsed: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let constraints = parsed.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS).ok()??.value;
    let [SEQUENCE, _, 1, 1, is_ca @ 0xff, ..] = constraints else { return None };
    // The parser borrows from the certificate.
    let at = certificate.iter().position(|byte| std::ptr::eq(byte, is_ca))?;
    let mut copy = certificate.to_vec();
    copy[at] = 0;
    Some(copy)
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    match length[..] {
        [short @ ..0x80] => [&[SEQUENCE, short][..], &content].concat(),
        _ => [&[SEQUENCE, 0x80 | length.len() as u8][..], &length, &content].concat(),
    }
}
