//! The signature algorithms of rustls' ring provider, plus the additional ECDSA algorithms that Go supports.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use rustls::SignatureScheme;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

pub(crate) fn algorithms() -> WebPkiSupportedAlgorithms {
    static RING: LazyLock<WebPkiSupportedAlgorithms> =
        LazyLock::new(|| ring::default_provider().signature_verification_algorithms);
    static ALL: LazyLock<Vec<Algorithm>> =
        LazyLock::new(|| [RING.all, SHA512, &[P521_SHA384, P521_SHA256]].concat());
    // In TLS 1.2 a scheme names only the hash, and the key may be on any curve.
    static WIDENED: LazyLock<Vec<(SignatureScheme, Vec<Algorithm>)>> = LazyLock::new(|| {
        let widen = |(scheme, known): &(SignatureScheme, &[Algorithm])| match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => (*scheme, [known, &[P521_SHA256][..]].concat()),
            SignatureScheme::ECDSA_NISTP384_SHA384 => (*scheme, [known, &[P521_SHA384][..]].concat()),
            _ => (*scheme, known.to_vec()),
        };
        RING.mapping
            .iter()
            .map(widen)
            .chain([(SignatureScheme::ECDSA_NISTP521_SHA512, SHA512.to_vec())])
            .collect()
    });
    static MAPPING: LazyLock<Vec<(SignatureScheme, &[Algorithm])>> =
        LazyLock::new(|| WIDENED.iter().map(|(scheme, all)| (*scheme, all.as_slice())).collect());
    WebPkiSupportedAlgorithms { all: &ALL, mapping: &MAPPING }
}

/// The ECDSA algorithms with SHA-512. P-521 comes first, because TLS 1.3 uses only the first algorithm of a scheme.
static SHA512: &[Algorithm] = &[
    &Ecdsa(Curve::P521, Hash::Sha512),
    &Ecdsa(Curve::P384, Hash::Sha512),
    &Ecdsa(Curve::P256, Hash::Sha512),
];
const P521_SHA384: Algorithm = &Ecdsa(Curve::P521, Hash::Sha384);
const P521_SHA256: Algorithm = &Ecdsa(Curve::P521, Hash::Sha256);

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let digest = match self.1 {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        };
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    key.verify_prehash(&digest, &$curve::ecdsa::Signature::from_der(signature)?)
                })
            };
        }
        match self.0 {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        }
        .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ecdsa_schemes_accept_p521_but_prefer_own_curve() {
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
