//! JWT signing algorithms and key parsing.

use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair,
    UnparsedPublicKey, VerificationAlgorithm,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::SubjectPublicKeyInfo;

use super::TokenKeyError;

/// The keys that sign and verify JWTs.
pub(super) struct JwtKeys {
    verifier: JwtVerifier,
    /// The JWT signing key. `None` in verify-only mode, and for HMAC, where the verifier's secret also signs.
    signer: Option<JwtSigner>,
}

enum JwtVerifier {
    Hmac(hmac::Key),
    Public(&'static dyn VerificationAlgorithm, Vec<u8>),
}

enum JwtSigner {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// A JWT signing algorithm.
#[derive(Clone, Copy)]
enum SigningMethod {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static dyn VerificationAlgorithm),
    Ecdsa(&'static EllipticCurve, &'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed25519,
}

/// The parameters that identify an elliptic curve.
struct EllipticCurve {
    /// The curve's DER-encoded OID.
    oid: &'static [u8],
    /// The length of an uncompressed point, in bytes.
    point_len: usize,
}

const P256: &EllipticCurve =
    &EllipticCurve { oid: &[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7], point_len: 65 };
const P384: &EllipticCurve = &EllipticCurve { oid: &[6, 5, 0x2b, 0x81, 4, 0, 0x22], point_len: 97 };
/// The DER-encoded OID `id-ecPublicKey`.
const EC_PUBLIC_KEY_OID: &[u8] = &[6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];

/// Parses an algorithm name from RFC 7518 or RFC 8037. ES512 is unsupported because ring lacks its curve.
fn parse_method(name: &str) -> Option<SigningMethod> {
    use signature::*;
    Some(match name {
        "HS256" => SigningMethod::Hmac(hmac::HMAC_SHA256),
        "HS384" => SigningMethod::Hmac(hmac::HMAC_SHA384),
        "HS512" => SigningMethod::Hmac(hmac::HMAC_SHA512),
        "RS256" => SigningMethod::Rsa(&RSA_PKCS1_SHA256, &RSA_PKCS1_2048_8192_SHA256),
        "RS384" => SigningMethod::Rsa(&RSA_PKCS1_SHA384, &RSA_PKCS1_2048_8192_SHA384),
        "RS512" => SigningMethod::Rsa(&RSA_PKCS1_SHA512, &RSA_PKCS1_2048_8192_SHA512),
        "PS256" => SigningMethod::Rsa(&RSA_PSS_SHA256, &RSA_PSS_2048_8192_SHA256),
        "PS384" => SigningMethod::Rsa(&RSA_PSS_SHA384, &RSA_PSS_2048_8192_SHA384),
        "PS512" => SigningMethod::Rsa(&RSA_PSS_SHA512, &RSA_PSS_2048_8192_SHA512),
        "ES256" => SigningMethod::Ecdsa(P256, &ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P256_SHA256_FIXED),
        "ES384" => SigningMethod::Ecdsa(P384, &ECDSA_P384_SHA384_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED),
        "EdDSA" => SigningMethod::Ed25519,
        _ => return None,
    })
}

impl JwtKeys {
    pub(super) fn new(
        name: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Result<Self, TokenKeyError> {
        let method = parse_method(name).ok_or_else(|| TokenKeyError::Method(name.to_owned()))?;
        // An empty key file counts as no key, as in etcd.
        let [private, public] = [private, public].map(|key| key.filter(|key| !key.is_empty()));
        if let SigningMethod::Hmac(algorithm) = method {
            let secret = private.ok_or(TokenKeyError::Missing)?;
            return Ok(Self { verifier: JwtVerifier::Hmac(hmac::Key::new(algorithm, secret)), signer: None });
        }
        let invalid_key = || TokenKeyError::Private(name.to_owned());
        let signer = private.map(|pem| JwtSigner::new(method, pem).ok_or_else(invalid_key)).transpose()?;
        let invalid_key = || TokenKeyError::Public(name.to_owned());
        let given = public.map(|pem| public_key(method, pem).ok_or_else(invalid_key)).transpose()?;
        let derived = signer.as_ref().map(JwtSigner::public_key);
        if derived.as_ref().zip(given.as_ref()).is_some_and(|(derived, given)| derived != given) {
            return Err(TokenKeyError::Mismatch);
        }
        let algorithm: &dyn VerificationAlgorithm = match method {
            SigningMethod::Rsa(_, algorithm) | SigningMethod::Ecdsa(_, _, algorithm) => algorithm,
            SigningMethod::Ed25519 | SigningMethod::Hmac(_) => &signature::ED25519,
        };
        let key = derived.or(given).ok_or(TokenKeyError::Missing)?;
        Ok(Self { verifier: JwtVerifier::Public(algorithm, key), signer })
    }

    /// Signs `text`. Returns `None` without a private key.
    pub(super) fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        match (&self.verifier, &self.signer) {
            (JwtVerifier::Hmac(key), _) => Some(hmac::sign(key, text).as_ref().to_vec()),
            (JwtVerifier::Public(..), signer) => signer.as_ref()?.sign(text),
        }
    }

    /// Whether `tag` is a valid signature of `text`.
    pub(super) fn verify(&self, text: &[u8], tag: &[u8]) -> bool {
        match &self.verifier {
            JwtVerifier::Hmac(key) => hmac::verify(key, text, tag).is_ok(),
            JwtVerifier::Public(algorithm, key) => {
                UnparsedPublicKey::new(*algorithm, key).verify(text, tag).is_ok()
            }
        }
    }
}

impl JwtSigner {
    fn new(method: SigningMethod, pem: &[u8]) -> Option<Self> {
        let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
        let curve_key =
            |algorithm, der: &[u8]| EcdsaKeyPair::from_pkcs8(algorithm, der, &SystemRandom::new());
        Some(match (method, &key) {
            (SigningMethod::Rsa(encoding, _), PrivateKeyDer::Pkcs8(key)) => {
                Self::Rsa(RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok()?, encoding)
            }
            (SigningMethod::Rsa(encoding, _), PrivateKeyDer::Pkcs1(key)) => {
                Self::Rsa(RsaKeyPair::from_der(key.secret_pkcs1_der()).ok()?, encoding)
            }
            (SigningMethod::Ecdsa(_, algorithm, _), PrivateKeyDer::Pkcs8(key)) => {
                Self::Ecdsa(curve_key(algorithm, key.secret_pkcs8_der()).ok()?)
            }
            (SigningMethod::Ecdsa(curve, algorithm, _), PrivateKeyDer::Sec1(key)) => {
                Self::Ecdsa(curve_key(algorithm, &to_pkcs8(curve, key.secret_sec1_der())?).ok()?)
            }
            (SigningMethod::Ed25519, PrivateKeyDer::Pkcs8(key)) => {
                Self::Ed25519(Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.secret_pkcs8_der()).ok()?)
            }
            _ => return None,
        })
    }

    fn public_key(&self) -> Vec<u8> {
        match self {
            Self::Rsa(key, _) => key.public_key().as_ref().to_vec(),
            Self::Ecdsa(key) => key.public_key().as_ref().to_vec(),
            Self::Ed25519(key) => key.public_key().as_ref().to_vec(),
        }
    }

    fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        Some(match self {
            Self::Rsa(key, encoding) => {
                let mut signed = vec![0; key.public().modulus_len()];
                key.sign(*encoding, &random, text, &mut signed).ok()?;
                signed
            }
            Self::Ecdsa(key) => key.sign(&random, text).ok()?.as_ref().to_vec(),
            Self::Ed25519(key) => key.sign(text).as_ref().to_vec(),
        })
    }
}

/// Wraps a SEC 1 private key in PKCS#8, the only format that ring reads.
fn to_pkcs8(curve: &EllipticCurve, key: &[u8]) -> Option<Vec<u8>> {
    let algorithm = encode_der(0x30, &[EC_PUBLIC_KEY_OID, curve.oid])?;
    let version: &[u8] = &[2, 1, 0];
    encode_der(0x30, &[version, &algorithm, &encode_der(4, &[key])?])
}

/// Encodes a DER value. Returns `None` for content over 65535 bytes, which no key reaches.
fn encode_der(tag: u8, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let content = parts.concat();
    let [high, low] = u16::try_from(content.len()).ok()?.to_be_bytes();
    let head = match (high, low) {
        (0, 0..128) => vec![tag, low],
        (0, _) => vec![tag, 0x81, low],
        _ => vec![tag, 0x82, high, low],
    };
    Some([head, content].concat())
}

/// Extracts the raw public key from a PEM public key or certificate, if it suits the signing algorithm.
fn public_key(method: SigningMethod, pem: &[u8]) -> Option<Vec<u8>> {
    if let Ok(info) = SubjectPublicKeyInfoDer::from_pem_slice(pem) {
        return key_for_method(method, &SubjectPublicKeyInfo::from_der(&info).ok()?.1);
    }
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    key_for_method(method, X509Certificate::from_der(&certificate).ok()?.1.public_key())
}

fn key_for_method(method: SigningMethod, info: &SubjectPublicKeyInfo<'_>) -> Option<Vec<u8>> {
    let key = &info.subject_public_key.data;
    let kind = match method {
        SigningMethod::Rsa(..) => OID_PKCS1_RSAENCRYPTION,
        SigningMethod::Ecdsa(curve, ..) if key.len() == curve.point_len => OID_KEY_TYPE_EC_PUBLIC_KEY,
        SigningMethod::Ed25519 => OID_SIG_ED25519,
        SigningMethod::Ecdsa(..) | SigningMethod::Hmac(_) => return None,
    };
    (info.algorithm.algorithm == kind).then(|| key.to_vec())
}
