//! The signature algorithms of the crypto provider, plus the additional ECDSA algorithms that Go supports.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};

type SignatureAlgorithmRef = &'static dyn SignatureVerificationAlgorithm;

/// Returns the algorithms for certificates and handshake signatures.
pub(crate) fn algorithms() -> WebPkiSupportedAlgorithms {
    // rustls needs `'static` slices, so each list has a static that owns it.
    static PROVIDED: LazyLock<WebPkiSupportedAlgorithms> =
        LazyLock::new(|| crate::crypto_provider().signature_verification_algorithms);
    static ALL: LazyLock<Vec<SignatureAlgorithmRef>> =
        LazyLock::new(|| [PROVIDED.all, SHA512, &[P521_SHA384, P521_SHA256]].concat());
    static SCHEMES: LazyLock<Vec<(SignatureScheme, Vec<SignatureAlgorithmRef>)>> =
        LazyLock::new(|| extend_schemes(&PROVIDED));
    static MAPPING: LazyLock<Vec<(SignatureScheme, &[SignatureAlgorithmRef])>> =
        LazyLock::new(|| SCHEMES.iter().map(|(scheme, all)| (*scheme, all.as_slice())).collect());

    WebPkiSupportedAlgorithms { all: &ALL, mapping: &MAPPING }
}

/// Adds P-521 and SHA-512 to the provider's TLS signature schemes. In TLS 1.2 a scheme names only the hash, and
/// the key may be on any curve.
fn extend_schemes(
    provided: &WebPkiSupportedAlgorithms,
) -> Vec<(SignatureScheme, Vec<SignatureAlgorithmRef>)> {
    let mut schemes = Vec::new();
    for &(scheme, known) in provided.mapping {
        let mut algorithms = known.to_vec();
        match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => algorithms.push(P521_SHA256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => algorithms.push(P521_SHA384),
            // This scheme is added below, whether or not the provider has it.
            SignatureScheme::ECDSA_NISTP521_SHA512 => continue,
            _ => {}
        }
        schemes.push((scheme, algorithms));
    }

    schemes.push((SignatureScheme::ECDSA_NISTP521_SHA512, SHA512.to_vec()));
    schemes
}

/// The ECDSA algorithms with SHA-512. P-521 comes first, because TLS 1.3 uses only the first algorithm of a scheme.
static SHA512: &[SignatureAlgorithmRef] = &[
    &EcdsaAlgorithm { curve: EcdsaCurve::P521, hash: HashAlgorithm::Sha512 },
    &EcdsaAlgorithm { curve: EcdsaCurve::P384, hash: HashAlgorithm::Sha512 },
    &EcdsaAlgorithm { curve: EcdsaCurve::P256, hash: HashAlgorithm::Sha512 },
];
const P521_SHA384: SignatureAlgorithmRef =
    &EcdsaAlgorithm { curve: EcdsaCurve::P521, hash: HashAlgorithm::Sha384 };
const P521_SHA256: SignatureAlgorithmRef =
    &EcdsaAlgorithm { curve: EcdsaCurve::P521, hash: HashAlgorithm::Sha256 };

/// A combination of curve and hash that ring cannot verify.
#[derive(Debug)]
struct EcdsaAlgorithm {
    curve: EcdsaCurve,
    hash: HashAlgorithm,
}

#[derive(Debug)]
enum EcdsaCurve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum HashAlgorithm {
    Sha256,
    Sha384,
    Sha512,
}

impl SignatureVerificationAlgorithm for EcdsaAlgorithm {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let digest = match self.hash {
            HashAlgorithm::Sha256 => Sha256::digest(message).to_vec(),
            HashAlgorithm::Sha384 => Sha384::digest(message).to_vec(),
            HashAlgorithm::Sha512 => Sha512::digest(message).to_vec(),
        };

        // Each curve has its own crate, with its own types for keys and signatures.
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    key.verify_prehash(&digest, &$curve::ecdsa::Signature::from_der(signature)?)
                })
            };
        }
        let verified = match self.curve {
            EcdsaCurve::P256 => verify!(p256),
            EcdsaCurve::P384 => verify!(p384),
            EcdsaCurve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.curve {
            EcdsaCurve::P256 => alg_id::ECDSA_P256,
            EcdsaCurve::P384 => alg_id::ECDSA_P384,
            EcdsaCurve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.hash {
            HashAlgorithm::Sha256 => alg_id::ECDSA_SHA256,
            HashAlgorithm::Sha384 => alg_id::ECDSA_SHA384,
            HashAlgorithm::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ecdsa_signature_schemes_accept_p521_but_prefer_their_named_curve() {
        for (scheme, curve) in [
            (SignatureScheme::ECDSA_NISTP256_SHA256, alg_id::ECDSA_P256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, alg_id::ECDSA_P384),
            (SignatureScheme::ECDSA_NISTP521_SHA512, alg_id::ECDSA_P521),
        ] {
            let (_, all) = algorithms().mapping.iter().find(|(candidate, _)| *candidate == scheme).unwrap();
            assert_eq!(all[0].public_key_alg_id(), curve);
            assert!(all.iter().any(|one| one.public_key_alg_id() == alg_id::ECDSA_P521), "{scheme:?}");
            assert!(all.iter().all(|one| one.signature_alg_id() == all[0].signature_alg_id()), "{scheme:?}");
        }
    }
}
