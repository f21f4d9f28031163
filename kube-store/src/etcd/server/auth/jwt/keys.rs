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
        let private = private.filter(|key| !key.is_empty());
        let public = public.filter(|key| !key.is_empty());

        let algorithm = match name {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return Self::asymmetric(name, private, public),
        };
        let secret = private.ok_or(TokenKeyError::Missing)?;
        Ok(Self::Hmac(hmac::Key::new(algorithm, secret)))
    }

    fn asymmetric(name: &str, private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Self, TokenKeyError> {
        let Some(method) = ASYMMETRIC_METHODS.into_iter().find(|method| *method == name) else {
            return Err(TokenKeyError::Method(name.to_owned()));
        };

        let pair = match private {
            Some(pem) => Some(key_pair(method, pem).ok_or_else(|| TokenKeyError::Private(name.to_owned()))?),
            None => None,
        };
        let given = match public {
            Some(pem) => Some(public_key(method, pem).ok_or_else(|| TokenKeyError::Public(name.to_owned()))?),
            None => None,
        };

        match (pair, given) {
            (Some((_, derived)), Some(given)) if derived != given => Err(TokenKeyError::Mismatch),
            (Some((private, public)), _) => Ok(Self::Asymmetric { method, private: Some(private), public }),
            (None, Some(public)) => Ok(Self::Asymmetric { method, private: None, public }),
            (None, None) => Err(TokenKeyError::Missing),
        }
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
    let der = CertificateDer::from_pem_slice(pem).ok()?;
    let (_, certificate) = X509Certificate::from_der(&der).ok()?;
    key_for_method(method, certificate.public_key().raw)
}

/// Parses a DER `SubjectPublicKeyInfo`, if it suits the signing method.
fn key_for_method(method: &str, der: &[u8]) -> Option<VerifyingKey> {
    const P256_POINT_LEN: usize = 65;
    const P384_POINT_LEN: usize = 97;

    let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
    let key = if info.algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY {
        // The length of the uncompressed point selects the curve, so that a key need not name its curve.
        let point = &info.subject_public_key.data;
        let curve = match point.len() {
            P256_POINT_LEN => EcdsaCurve::P256,
            P384_POINT_LEN => EcdsaCurve::P384,
            _ => return None,
        };
        VerifyingKey::Ec(curve, point.to_vec())
    } else {
        VerifyingKey::from_der(der)?
    };
    key.supports(method).then_some(key)
}
