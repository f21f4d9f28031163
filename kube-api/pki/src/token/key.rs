//! Public keys, and the signatures that they verify.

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

/// A public key and what tokens call it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct PublicKey {
    id: String,
    numbers: Numbers,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Numbers {
    /// Modulus and exponent.
    Rsa(Vec<u8>, Vec<u8>),
    /// A point with both of its coordinates, after a byte that says so.
    Point(Curve, Vec<u8>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Curve {
    P256,
    P384,
    P521,
}

const CURVES: [Curve; 3] = [Curve::P256, Curve::P384, Curve::P521];

impl Curve {
    fn name(self) -> &'static str {
        match self {
            Self::P256 => "P-256",
            Self::P384 => "P-384",
            Self::P521 => "P-521",
        }
    }

    /// Bytes of a coordinate, and of each half of a signature.
    fn size(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => 66,
        }
    }

    fn verifies(self, point: &[u8], message: &[u8], signature: &[u8]) -> bool {
        let by_ring = |algorithm| UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok();
        match self {
            Self::P256 => by_ring(&ECDSA_P256_SHA256_FIXED),
            Self::P384 => by_ring(&ECDSA_P384_SHA384_FIXED),
            Self::P521 => VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify(message, &Signature::from_slice(signature)?))
                .is_ok(),
        }
    }
}

/// How an RSA key is used by the algorithms that tokens name.
fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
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

/// A number without the zeros in front that DER may put there.
fn plain(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

impl PublicKey {
    /// Reads a `SubjectPublicKeyInfo`. The key is called by its hash, as upstream does.
    #[doc(hidden)]
    pub fn from_der(der: &[u8]) -> Result<Self, TokenError> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der).map_err(|_| TokenError::Key)?;
        let numbers = match info.parsed().map_err(|_| TokenError::Key)? {
            Parsed::RSA(key) => Numbers::Rsa(plain(key.modulus).to_vec(), plain(key.exponent).to_vec()),
            Parsed::EC(point) => {
                let curve = info.algorithm.parameters.as_ref().and_then(|any| any.as_oid().ok());
                let curve = match curve.ok_or(TokenError::Key)? {
                    oid if oid == OID_EC_P256 => Curve::P256,
                    oid if oid == OID_NIST_EC_P384 => Curve::P384,
                    oid if oid == OID_NIST_EC_P521 => Curve::P521,
                    _ => return Err(TokenError::Key),
                };
                Numbers::Point(curve, point.data().to_vec())
            }
            _ => return Err(TokenError::Key),
        };
        Ok(Self { id: URL_SAFE_NO_PAD.encode(Sha256::digest(der)), numbers })
    }

    /// Reads a JSON Web Key; `None` if it is not one that verifies signatures known here.
    #[doc(hidden)]
    pub fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str).unwrap_or_default();
        let number = |name: &str| {
            let bytes = URL_SAFE_NO_PAD.decode(text(name).trim_end_matches('=')).ok()?;
            Some(plain(&bytes).to_vec()).filter(|number| !number.is_empty())
        };
        if !matches!(text("use"), "" | "sig") {
            return None;
        }
        let numbers = match text("kty") {
            "RSA" => Numbers::Rsa(number("n")?, number("e")?),
            "EC" => {
                let curve = CURVES.into_iter().find(|curve| curve.name() == text("crv"))?;
                let mut point = vec![4];
                for coordinate in ["x", "y"] {
                    point.extend(padded(&number(coordinate)?, curve.size())?);
                }
                Numbers::Point(curve, point)
            }
            _ => return None,
        };
        Some(Self { id: text("kid").to_owned(), numbers })
    }

    /// As a JSON Web Key.
    #[doc(hidden)]
    pub fn jwk(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut jwk = json!({"use": "sig", "alg": self.algorithm(), "kid": self.id});
        let numbers = match &self.numbers {
            Numbers::Rsa(modulus, exponent) => {
                vec![("kty", "RSA".to_owned()), ("n", text(modulus)), ("e", text(exponent))]
            }
            Numbers::Point(curve, point) => {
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
        for (name, value) in numbers {
            jwk[name] = value.into();
        }
        jwk
    }

    /// Whether tokens mean this key by that name. The first releases named keys by the hash of the bare point, and what they signed is good
    /// for as long as it says.
    pub(crate) fn is_called(&self, id: &str) -> bool {
        self.id == id
            || matches!(&self.numbers, Numbers::Point(_, point) if URL_SAFE_NO_PAD.encode(Sha256::digest(point)) == id)
    }

    #[doc(hidden)]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The algorithm that the owner of the key signs with here.
    #[doc(hidden)]
    pub fn algorithm(&self) -> &'static str {
        match self.numbers {
            Numbers::Rsa(..) => "RS256",
            Numbers::Point(Curve::P256, _) => "ES256",
            Numbers::Point(Curve::P384, _) => "ES384",
            Numbers::Point(Curve::P521, _) => "ES512",
        }
    }

    /// The same as TLS calls it.
    pub(super) fn scheme(&self) -> SignatureScheme {
        match self.numbers {
            Numbers::Rsa(..) => SignatureScheme::RSA_PKCS1_SHA256,
            Numbers::Point(Curve::P256, _) => SignatureScheme::ECDSA_NISTP256_SHA256,
            Numbers::Point(Curve::P384, _) => SignatureScheme::ECDSA_NISTP384_SHA384,
            Numbers::Point(Curve::P521, _) => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }

    /// A signature as tokens carry it: TLS writes the two numbers of a curve's as DER, tokens side by side.
    pub(super) fn carried(&self, signature: Vec<u8>) -> Option<Vec<u8>> {
        let Numbers::Point(curve, _) = self.numbers else { return Some(signature) };
        let (_, parsed) = parse_der(&signature).ok()?;
        let mut carried = Vec::with_capacity(2 * curve.size());
        for number in parsed.as_sequence().ok()? {
            carried.extend(padded(plain(number.as_slice().ok()?), curve.size())?);
        }
        Some(carried)
    }

    /// Whether the owner of the key has signed a message by an algorithm. One that is not made for the key never has.
    pub(crate) fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match &self.numbers {
            Numbers::Rsa(n, e) => rsa(algorithm).is_some_and(|parameters| {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }),
            Numbers::Point(curve, point) => {
                algorithm == self.algorithm() && curve.verifies(point, message, signature)
            }
        }
    }
}

fn padded(number: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut padded = vec![0; size.checked_sub(number.len())?];
    padded.extend(number);
    Some(padded)
}
