//! Public keys for verifying JWT signatures.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use p521::ecdsa::{Signature, VerifyingKey};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use rustls::SignatureScheme;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use x509_parser::der_parser::der::parse_der;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::TokenError;

/// A public key and its key ID (`kid`).
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct PublicKey {
    id: String,
    material: KeyMaterial,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum KeyMaterial {
    /// The RSA modulus and exponent.
    Rsa(Vec<u8>, Vec<u8>),
    /// An elliptic curve point in uncompressed SEC1 form.
    Ec(EcdsaCurve, Vec<u8>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EcdsaCurve {
    P256,
    P384,
    P521,
}

const CURVES: [EcdsaCurve; 3] = [EcdsaCurve::P256, EcdsaCurve::P384, EcdsaCurve::P521];

impl EcdsaCurve {
    fn name(self) -> &'static str {
        match self {
            Self::P256 => "P-256",
            Self::P384 => "P-384",
            Self::P521 => "P-521",
        }
    }

    /// Returns the size in bytes of a coordinate, and of each half of a signature.
    fn size(self) -> usize {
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
            Self::P521 => VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify(message, &Signature::from_slice(signature)?))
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

/// Strips the leading zero bytes that DER may add to an integer.
fn strip_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

impl PublicKey {
    /// Parses a DER `SubjectPublicKeyInfo`. The key ID is its SHA-256 hash, as upstream.
    #[doc(hidden)]
    pub fn from_der(der: &[u8]) -> Result<Self, TokenError> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der).map_err(|_| TokenError::Key)?;
        let material = match info.parsed().map_err(|_| TokenError::Key)? {
            Parsed::RSA(key) => KeyMaterial::Rsa(
                strip_leading_zeros(key.modulus).to_vec(),
                strip_leading_zeros(key.exponent).to_vec(),
            ),
            Parsed::EC(point) => {
                let curve = info.algorithm.parameters.as_ref().and_then(|any| any.as_oid().ok());
                let curve = match curve.ok_or(TokenError::Key)? {
                    oid if oid == OID_EC_P256 => EcdsaCurve::P256,
                    oid if oid == OID_NIST_EC_P384 => EcdsaCurve::P384,
                    oid if oid == OID_NIST_EC_P521 => EcdsaCurve::P521,
                    _ => return Err(TokenError::Key),
                };
                KeyMaterial::Ec(curve, point.data().to_vec())
            }
            _ => return Err(TokenError::Key),
        };
        Ok(Self { id: URL_SAFE_NO_PAD.encode(Sha256::digest(der)), material })
    }

    /// Parses a JSON Web Key. Returns `None` unless it is a signature key of a supported type.
    #[doc(hidden)]
    pub fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str).unwrap_or_default();
        let number = |name: &str| {
            let bytes = URL_SAFE_NO_PAD.decode(text(name).trim_end_matches('=')).ok()?;
            Some(strip_leading_zeros(&bytes).to_vec()).filter(|number| !number.is_empty())
        };
        if !matches!(text("use"), "" | "sig") {
            return None;
        }
        let material = match text("kty") {
            "RSA" => KeyMaterial::Rsa(number("n")?, number("e")?),
            "EC" => {
                let curve = CURVES.into_iter().find(|curve| curve.name() == text("crv"))?;
                let mut point = vec![4];
                for coordinate in ["x", "y"] {
                    point.extend(left_pad(&number(coordinate)?, curve.size())?);
                }
                KeyMaterial::Ec(curve, point)
            }
            _ => return None,
        };
        Some(Self { id: text("kid").to_owned(), material })
    }

    /// Returns the key as a JSON Web Key.
    #[doc(hidden)]
    pub fn jwk(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut jwk = json!({"use": "sig", "alg": self.algorithm(), "kid": self.id});
        let material = match &self.material {
            KeyMaterial::Rsa(modulus, exponent) => {
                vec![("kty", "RSA".to_owned()), ("n", text(modulus)), ("e", text(exponent))]
            }
            KeyMaterial::Ec(curve, point) => {
                let (x, y) =
                    point.get(1..).and_then(|both| both.split_at_checked(curve.size())).unwrap_or_default();
                vec![
                    ("kty", "EC".to_owned()),
                    ("crv", curve.name().to_owned()),
                    ("x", text(x)),
                    ("y", text(y)),
                ]
            }
        };
        for (name, value) in material {
            jwk[name] = value.into();
        }
        jwk
    }

    /// Returns whether `id` is this key's ID. Also accepts the legacy ID of early releases (the hash of the
    /// bare EC point), so that their tokens stay valid until they expire.
    pub(crate) fn has_key_id(&self, id: &str) -> bool {
        self.id == id
            || matches!(&self.material, KeyMaterial::Ec(_, point) if URL_SAFE_NO_PAD.encode(Sha256::digest(point)) == id)
    }

    #[doc(hidden)]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the JWT `alg` that is used for signing with this key.
    #[doc(hidden)]
    pub fn algorithm(&self) -> &'static str {
        match self.material {
            KeyMaterial::Rsa(..) => "RS256",
            KeyMaterial::Ec(EcdsaCurve::P256, _) => "ES256",
            KeyMaterial::Ec(EcdsaCurve::P384, _) => "ES384",
            KeyMaterial::Ec(EcdsaCurve::P521, _) => "ES512",
        }
    }

    /// Returns the TLS signature scheme that corresponds to the key's JWT `alg`.
    pub(super) fn scheme(&self) -> SignatureScheme {
        match self.material {
            KeyMaterial::Rsa(..) => SignatureScheme::RSA_PKCS1_SHA256,
            KeyMaterial::Ec(EcdsaCurve::P256, _) => SignatureScheme::ECDSA_NISTP256_SHA256,
            KeyMaterial::Ec(EcdsaCurve::P384, _) => SignatureScheme::ECDSA_NISTP384_SHA384,
            KeyMaterial::Ec(EcdsaCurve::P521, _) => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }

    /// Converts a signature from TLS to JWS format. For ECDSA, TLS encodes `r` and `s` as DER, while JWS
    /// concatenates them.
    pub(super) fn encode_jws_signature(&self, signature: Vec<u8>) -> Option<Vec<u8>> {
        let KeyMaterial::Ec(curve, _) = self.material else { return Some(signature) };
        let (_, parsed) = parse_der(&signature).ok()?;
        let mut encoded = Vec::with_capacity(2 * curve.size());
        for number in parsed.as_sequence().ok()? {
            encoded.extend(left_pad(strip_leading_zeros(number.as_slice().ok()?), curve.size())?);
        }
        Some(encoded)
    }

    /// Verifies a signature over `message`. Returns false if `algorithm` does not fit the key type.
    pub(crate) fn verify_signature(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            KeyMaterial::Rsa(n, e) => rsa_parameters(algorithm).is_some_and(|parameters| {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }),
            KeyMaterial::Ec(curve, point) => {
                algorithm == self.algorithm() && curve.verify_signature(point, message, signature)
            }
        }
    }
}

fn left_pad(number: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut padded = vec![0; size.checked_sub(number.len())?];
    padded.extend(number);
    Some(padded)
}
