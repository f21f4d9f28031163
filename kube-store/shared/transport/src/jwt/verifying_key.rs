//! Public keys.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use serde_json::Value;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::jwt::integer::{left_pad, strip_leading_zeros};

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerifyingKey {
    /// The RSA modulus and exponent, without leading zeros.
    Rsa(Vec<u8>, Vec<u8>),
    /// An elliptic curve point in uncompressed SEC 1 form.
    Ec(EcdsaCurve, Vec<u8>),
    /// An Ed25519 key.
    Ed25519(Vec<u8>),
}

/// The curve of an ECDSA key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EcdsaCurve {
    /// The curve of `ES256`.
    P256,
    /// The curve of `ES384`.
    P384,
    /// The curve of `ES512`.
    P521,
}

impl VerifyingKey {
    /// Parses a DER `SubjectPublicKeyInfo`. Returns `None` unless the key is of a supported type.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
        let key = match info.parsed().ok()? {
            PublicKey::RSA(key) => Self::Rsa(
                strip_leading_zeros(key.modulus).to_vec(),
                strip_leading_zeros(key.exponent).to_vec(),
            ),
            PublicKey::EC(point) => {
                let curve = match info.algorithm.parameters.as_ref()?.as_oid().ok()? {
                    oid if oid == OID_EC_P256 => EcdsaCurve::P256,
                    oid if oid == OID_NIST_EC_P384 => EcdsaCurve::P384,
                    oid if oid == OID_NIST_EC_P521 => EcdsaCurve::P521,
                    _ => return None,
                };
                Self::Ec(curve, point.data().to_vec())
            }
            PublicKey::Unknown(key) if info.algorithm.algorithm == OID_SIG_ED25519 => {
                Self::Ed25519(key.to_vec())
            }
            _ => return None,
        };
        Some(key)
    }

    /// Parses a JSON Web Key. Returns `None` unless it is an RSA or ECDSA signature key.
    pub fn from_jwk(jwk: &Value) -> Option<Self> {
        if !matches!(jwk_text(jwk, "use"), "" | "sig") {
            return None;
        }

        match jwk_text(jwk, "kty") {
            "RSA" => Some(Self::Rsa(jwk_integer(jwk, "n")?, jwk_integer(jwk, "e")?)),
            "EC" => {
                let curve = CURVES.into_iter().find(|curve| curve.name() == jwk_text(jwk, "crv"))?;
                let x = left_pad(&jwk_integer(jwk, "x")?, curve.size())?;
                let y = left_pad(&jwk_integer(jwk, "y")?, curve.size())?;
                Some(Self::Ec(curve, [vec![UNCOMPRESSED_POINT], x, y].concat()))
            }
            _ => None,
        }
    }

    /// Returns the JSON Web Key parameters that hold the key, by name.
    pub fn jwk_parameters(&self) -> Vec<(&'static str, String)> {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        match self {
            Self::Rsa(modulus, exponent) => {
                vec![("kty", "RSA".to_owned()), ("n", text(modulus)), ("e", text(exponent))]
            }
            Self::Ec(curve, point) => {
                // The coordinates follow the byte that names the point's form.
                let coordinates = point.get(1..).unwrap_or_default();
                let (x, y) = coordinates.split_at_checked(curve.size()).unwrap_or_default();
                vec![
                    ("kty", "EC".to_owned()),
                    ("crv", curve.name().to_owned()),
                    ("x", text(x)),
                    ("y", text(y)),
                ]
            }
            Self::Ed25519(key) => {
                vec![("kty", "OKP".to_owned()), ("crv", "Ed25519".to_owned()), ("x", text(key))]
            }
        }
    }

    /// Returns the key's algorithm, which for RSA is `RS256`.
    pub fn default_algorithm(&self) -> &'static str {
        match self {
            Self::Rsa(..) => "RS256",
            Self::Ec(EcdsaCurve::P256, _) => "ES256",
            Self::Ec(EcdsaCurve::P384, _) => "ES384",
            Self::Ec(EcdsaCurve::P521, _) => "ES512",
            Self::Ed25519(_) => "EdDSA",
        }
    }

    /// Returns whether `algorithm` fits the key type.
    pub fn supports(&self, algorithm: &str) -> bool {
        match self {
            Self::Rsa(..) => rsa_parameters(algorithm).is_some(),
            Self::Ec(..) | Self::Ed25519(_) => algorithm == self.default_algorithm(),
        }
    }

    /// Verifies a signature over `message`. Returns false if `algorithm` does not fit the key type.
    pub fn verify(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        if !self.supports(algorithm) {
            return false;
        }

        match self {
            Self::Rsa(n, e) => rsa_parameters(algorithm).is_some_and(|parameters| {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }),
            Self::Ec(curve, point) => curve.verify_signature(point, message, signature),
            Self::Ed25519(key) => UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_ok(),
        }
    }
}

/// Returns a parameter of a JSON Web Key, or an empty string.
fn jwk_text<'k>(jwk: &'k Value, name: &str) -> &'k str {
    jwk.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Decodes a positive integer of a JSON Web Key, with or without base64 padding.
fn jwk_integer(jwk: &Value, name: &str) -> Option<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(jwk_text(jwk, name).trim_end_matches('=')).ok()?;
    let integer = strip_leading_zeros(&bytes);
    if integer.is_empty() { None } else { Some(integer.to_vec()) }
}

const CURVES: [EcdsaCurve; 3] = [EcdsaCurve::P256, EcdsaCurve::P384, EcdsaCurve::P521];
/// The first byte of a point in uncompressed SEC 1 form.
const UNCOMPRESSED_POINT: u8 = 4;

impl EcdsaCurve {
    fn name(self) -> &'static str {
        match self {
            Self::P256 => "P-256",
            Self::P384 => "P-384",
            Self::P521 => "P-521",
        }
    }

    /// Returns the size in bytes of a coordinate, and of each half of a signature.
    pub(crate) fn size(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => 66,
        }
    }

    fn verify_signature(self, point: &[u8], message: &[u8], signature: &[u8]) -> bool {
        let verify_with_ring =
            |algorithm| UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok();
        match self {
            Self::P256 => verify_with_ring(&ECDSA_P256_SHA256_FIXED),
            Self::P384 => verify_with_ring(&ECDSA_P384_SHA384_FIXED),
            // ring does not have this curve.
            Self::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify(message, &p521::ecdsa::Signature::from_slice(signature)?))
                .is_ok(),
        }
    }
}

/// Returns the RSA verification parameters for a JWT `alg` value.
fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &RSA_PSS_2048_8192_SHA256,
        "PS384" => &RSA_PSS_2048_8192_SHA384,
        "PS512" => &RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}
