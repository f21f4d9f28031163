//! Generates the private key of a pod certificate, and the request that proves its possession.

use crypto_bigint::{U1536, U2048};
use p521::ecdsa::{Signature, SigningKey, signature::Signer};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use ring::rand::{SecureRandom, SystemRandom};
use yasna::{Tag, construct_der, models::ObjectIdentifier};

use super::rsa;
use crate::{Error, Result};

const RSA_ENCRYPTION: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC_PUBLIC_KEY: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const ECDSA_WITH_SHA512: &[u64] = &[1, 2, 840, 10_045, 4, 3, 4];
const SECP521R1: &[u64] = &[1, 3, 132, 0, 35];

/// A new key, in DER.
#[derive(Clone)]
pub(super) struct GeneratedKey {
    pub(super) pkcs8: Vec<u8>,
    /// A PKCS #10 request that contains only the public key.
    pub(super) stub: Vec<u8>,
}

/// Generates a key of a projection's `keyType`.
pub(super) fn generate(key_type: &str) -> Result<GeneratedKey> {
    let algorithm = match key_type {
        "ECDSAP256" => &rcgen::PKCS_ECDSA_P256_SHA256,
        "ECDSAP384" => &rcgen::PKCS_ECDSA_P384_SHA384,
        "ED25519" => &rcgen::PKCS_ED25519,
        "ECDSAP521" => return generate_p521(),
        "RSA3072" => return from_pkcs1(&rsa::generate::<{ U1536::LIMBS }>()?),
        "RSA4096" => return from_pkcs1(&rsa::generate::<{ U2048::LIMBS }>()?),
        other => return Err(Error::Invalid(format!("keyType {other} is not supported"))),
    };
    with_stub(&KeyPair::generate_for(algorithm).map_err(failed)?)
}

pub(super) fn failed(error: impl std::fmt::Display) -> Error {
    Error::Failed(format!("failed to generate a key: {error}"))
}

fn with_stub(key: &KeyPair) -> Result<GeneratedKey> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let stub = params.serialize_request(key).map_err(failed)?.der().to_vec();
    Ok(GeneratedKey { pkcs8: to_pkcs8_v1(key.serialize_der()), stub })
}

/// Wraps an RSA key. `ring` checks that its parameters are consistent, and verifies its own signature.
fn from_pkcs1(key: &[u8]) -> Result<GeneratedKey> {
    let pkcs8 = pkcs8(&sequence(&[&oid(RSA_ENCRYPTION), &construct_der(|der| der.write_null())]), key);
    with_stub(&KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.into(), &rcgen::PKCS_RSA_SHA256).map_err(failed)?)
}

/// Generates a P-521 key and encodes its request here, because `rcgen` over `ring` lacks that curve.
fn generate_p521() -> Result<GeneratedKey> {
    let mut scalar = [0; 66];
    SystemRandom::new().fill(&mut scalar).map_err(failed)?;
    // Of the first byte, one bit belongs to the 521.
    scalar[0] &= 1;
    let key = SigningKey::from_slice(&scalar).map_err(failed)?;
    let algorithm = sequence(&[&oid(EC_PUBLIC_KEY), &oid(SECP521R1)]);
    let point = bit_string(key.verifying_key().to_sec1_point(false).as_bytes());

    // The request is a `CertificationRequest` of RFC 2986.
    let empty_subject = sequence(&[]);
    let public_key_info = sequence(&[&algorithm, &point]);
    let no_attributes =
        construct_der(|der| der.write_tagged_implicit(Tag::context(0), |der| der.write_set_of(|_| ())));
    let info = sequence(&[&version(0), &empty_subject, &public_key_info, &no_attributes]);
    let signature: Signature = key.try_sign(&info).map_err(failed)?;
    let signature_algorithm = sequence(&[&oid(ECDSA_WITH_SHA512)]);
    let stub = sequence(&[&info, &signature_algorithm, &bit_string(signature.to_der().as_bytes())]);

    // The key is an `ECPrivateKey` of RFC 5915.
    let public_key = construct_der(|der| der.write_tagged(Tag::context(1), |der| der.write_der(&point)));
    let sec1 = sequence(&[&version(1), &octet_string(&scalar), &public_key]);
    Ok(GeneratedKey { pkcs8: pkcs8(&algorithm, &sec1), stub })
}

fn pkcs8(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    sequence(&[&version(0), algorithm, &octet_string(key)])
}

fn sequence(fields: &[&[u8]]) -> Vec<u8> {
    construct_der(|der| {
        der.write_sequence(|der| {
            for field in fields {
                der.next().write_der(field);
            }
        })
    })
}

fn version(number: u8) -> Vec<u8> {
    construct_der(|der| der.write_u8(number))
}

fn oid(components: &[u64]) -> Vec<u8> {
    construct_der(|der| der.write_oid(&ObjectIdentifier::from_slice(components)))
}

fn bit_string(bytes: &[u8]) -> Vec<u8> {
    construct_der(|der| der.write_bitvec_bytes(bytes, bytes.len() * 8))
}

fn octet_string(bytes: &[u8]) -> Vec<u8> {
    construct_der(|der| der.write_bytes(bytes))
}

/// Converts a key to PKCS #8 v1, which OpenSSL and Java can read. `ring` writes Ed25519 keys as v2, with the
/// public key after the seed.
fn to_pkcs8_v1(key: Vec<u8>) -> Vec<u8> {
    /// The position of the version, the algorithm and the seed in an Ed25519 key.
    const V1_FIELDS: std::ops::Range<usize> = 2..48;
    /// The version field of v2, which is the INTEGER 1.
    const V2_VERSION: &[u8] = &[0x02, 0x01, 0x01];

    match key.get(V1_FIELDS).and_then(|fields| fields.strip_prefix(V2_VERSION)) {
        Some(algorithm_and_seed) => sequence(&[&version(0), algorithm_and_seed]),
        None => key,
    }
}

#[cfg(test)]
mod tests {
    use p521::ecdsa::{VerifyingKey, signature::Verifier};
    use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

    use super::*;

    /// Uses the smallest size that `ring` accepts, because unoptimized arithmetic is slow.
    #[test]
    fn rsa_key_signs_its_request() {
        let key = from_pkcs1(&rsa::generate::<{ crypto_bigint::U1024::LIMBS }>().unwrap()).unwrap();
        let (_, request) = X509CertificationRequest::from_der(&key.stub).unwrap();
        request.verify_signature().unwrap();
        assert_eq!(ring::rsa::KeyPair::from_pkcs8(&key.pkcs8).unwrap().public().modulus_len(), 256);
    }

    #[test]
    fn p521_key_signs_its_request() {
        let key = generate("ECDSAP521").unwrap();
        let (_, request) = X509CertificationRequest::from_der(&key.stub).unwrap();
        let info = &request.certification_request_info;
        let point: &[u8] = &info.subject_pki.subject_public_key.data;
        let signature = Signature::from_der(&request.signature_value.data).unwrap();
        VerifyingKey::from_sec1_bytes(point).unwrap().verify(info.raw, &signature).unwrap();
        assert!(key.pkcs8.ends_with(point));
    }
}
