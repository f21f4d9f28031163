//! The JWT signing methods and key formats that etcd accepts.

use kube_shared_transport::jwt::{EcdsaCurve, SigningKey, VerifyingKey};
use ring::hmac;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use x509_parser::oid_registry::OID_KEY_TYPE_EC_PUBLIC_KEY;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::SubjectPublicKeyInfo;

use super::TokenKeyError;

/// The keys that sign and verify JWTs.
pub(super) enum JwtKeys {
    Hmac(hmac::Key),
    Asymmetric {
        method: &'static str,
        /// `None` in verify-only mode.
        private: Option<SigningKey>,
        public: VerifyingKey,
    },
}

/// ES512 is unsupported because ring cannot sign with its curve.
const ASYMMETRIC_METHODS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

impl JwtKeys {
    pub(super) fn new(
        name: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Result<Self, TokenKeyError> {
        // An empty key file counts as no key, as in etcd.
        let [private, public] = [private, public].map(|key| key.filter(|key| !key.is_empty()));
        let algorithm = match name {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return Self::asymmetric(name, private, public),
        };
        Ok(Self::Hmac(hmac::Key::new(algorithm, private.ok_or(TokenKeyError::Missing)?)))
    }

    fn asymmetric(name: &str, private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Self, TokenKeyError> {
        let method = ASYMMETRIC_METHODS.into_iter().find(|method| *method == name);
        let method = method.ok_or_else(|| TokenKeyError::Method(name.to_owned()))?;
        let invalid_key = || TokenKeyError::Private(name.to_owned());
        let (private, derived) =
            private.map(|pem| key_pair(method, pem).ok_or_else(invalid_key)).transpose()?.unzip();
        let invalid_key = || TokenKeyError::Public(name.to_owned());
        let given = public.map(|pem| public_key(method, pem).ok_or_else(invalid_key)).transpose()?;
        if derived.as_ref().zip(given.as_ref()).is_some_and(|(derived, given)| derived != given) {
            return Err(TokenKeyError::Mismatch);
        }
        Ok(Self::Asymmetric { method, private, public: derived.or(given).ok_or(TokenKeyError::Missing)? })
    }

    /// Signs `text`. Returns `None` without a private key.
    pub(super) fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Hmac(key) => Some(hmac::sign(key, text).as_ref().to_vec()),
            Self::Asymmetric { method, private, .. } => private.as_ref()?.sign(method, text),
        }
    }

    /// Whether `tag` is a valid signature of `text`.
    pub(super) fn verify(&self, text: &[u8], tag: &[u8]) -> bool {
        match self {
            Self::Hmac(key) => hmac::verify(key, text, tag).is_ok(),
            Self::Asymmetric { method, public, .. } => public.verify(method, text, tag),
        }
    }
}

/// Parses a PEM private key and derives its public key, if it suits the signing method.
fn key_pair(method: &str, pem: &[u8]) -> Option<(SigningKey, VerifyingKey)> {
    let private = SigningKey::from_pem(pem)?;
    let public = key_for_method(method, &private.public_key_der()?)?;
    Some((private, public))
}

/// Parses a PEM public key or certificate, if it suits the signing method.
fn public_key(method: &str, pem: &[u8]) -> Option<VerifyingKey> {
    if let Ok(info) = SubjectPublicKeyInfoDer::from_pem_slice(pem) {
        return key_for_method(method, &info);
    }
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    key_for_method(method, X509Certificate::from_der(&certificate).ok()?.1.public_key().raw)
}

fn key_for_method(method: &str, der: &[u8]) -> Option<VerifyingKey> {
    let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
    let point = &info.subject_public_key.data;
    // The length of the uncompressed point selects the curve, so that a key need not name its curve.
    let key = match point.len() {
        _ if info.algorithm.algorithm != OID_KEY_TYPE_EC_PUBLIC_KEY => VerifyingKey::from_der(der)?,
        65 => VerifyingKey::Ec(EcdsaCurve::P256, point.to_vec()),
        97 => VerifyingKey::Ec(EcdsaCurve::P384, point.to_vec()),
        _ => return None,
    };
    key.supports(method).then_some(key)
}
