//! Private keys.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::der_parser::der::parse_der;

use crate::jwt::EcdsaCurve;
use crate::jwt::integer::{left_pad, strip_leading_zeros};

/// An RSA, P-256, P-384 or Ed25519 private key.
#[derive(Debug)]
pub struct SigningKey(Arc<dyn rustls::sign::SigningKey>);

impl SigningKey {
    /// Parses the first private key in `pem`. Returns `None` unless it is of a supported type.
    pub fn from_pem(pem: &[u8]) -> Option<Self> {
        Self::from_der(&PrivateKeyDer::from_pem_slice(pem).ok()?)
    }

    /// Parses a PKCS#8, PKCS#1 or SEC 1 private key. Returns `None` unless it is of a supported type.
    pub fn from_der(der: &PrivateKeyDer<'_>) -> Option<Self> {
        any_supported_type(der).ok().map(Self)
    }

    /// Returns the public key as a DER `SubjectPublicKeyInfo`.
    pub fn public_key_der(&self) -> Option<Vec<u8>> {
        self.0.public_key().map(|der| der.to_vec())
    }

    /// Signs `message`. Returns `None` if `algorithm` does not fit the key type, or if signing fails.
    pub fn sign(&self, algorithm: &str, message: &[u8]) -> Option<Vec<u8>> {
        let sign = |scheme: SignatureScheme| self.0.choose_scheme(&[scheme])?.sign(message).ok();
        match algorithm {
            "RS256" => sign(SignatureScheme::RSA_PKCS1_SHA256),
            "RS384" => sign(SignatureScheme::RSA_PKCS1_SHA384),
            "RS512" => sign(SignatureScheme::RSA_PKCS1_SHA512),
            "PS256" => sign(SignatureScheme::RSA_PSS_SHA256),
            "PS384" => sign(SignatureScheme::RSA_PSS_SHA384),
            "PS512" => sign(SignatureScheme::RSA_PSS_SHA512),
            "ES256" => to_jws_signature(&sign(SignatureScheme::ECDSA_NISTP256_SHA256)?, EcdsaCurve::P256),
            "ES384" => to_jws_signature(&sign(SignatureScheme::ECDSA_NISTP384_SHA384)?, EcdsaCurve::P384),
            "EdDSA" => sign(SignatureScheme::ED25519),
            _ => None,
        }
    }
}

/// Converts an ECDSA signature from TLS, which encodes `r` and `s` as DER, to JWS, which concatenates them.
fn to_jws_signature(der: &[u8], curve: EcdsaCurve) -> Option<Vec<u8>> {
    let (_, parsed) = parse_der(der).ok()?;
    let mut encoded = Vec::with_capacity(2 * curve.size());
    for number in parsed.as_sequence().ok()? {
        encoded.extend(left_pad(strip_leading_zeros(number.as_slice().ok()?), curve.size())?);
    }
    Some(encoded)
}
