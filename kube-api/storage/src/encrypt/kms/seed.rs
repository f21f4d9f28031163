//! The secrets that the KMS plugin encrypts: DEK seeds, and the plain DEKs of earlier Kubernetes versions.

use std::fmt;

use ring::hkdf::{HKDF_SHA256, Prk};

use super::object::SOURCE_TYPE_KEY;
use crate::encrypt::error::CipherError;
use crate::encrypt::{Cipher, aes, random_bytes};

/// The size in bytes of a seed, of the HKDF info, and of a derived key.
const SIZE: usize = 32;

/// A decrypted source of data encryption keys (DEKs).
pub(super) enum DekSource {
    /// A seed from which each value's own key is derived with HKDF.
    HkdfSeed(Vec<u8>),
    /// A single legacy key for all values, used only for reading.
    LegacyKey(Box<dyn Cipher>),
}

// Not derived, so that the secret is never logged.
impl fmt::Debug for DekSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed")
    }
}

impl DekSource {
    /// Generates a random seed.
    pub(super) fn new() -> Result<Self, CipherError> {
        Ok(Self::HkdfSeed(random_bytes::<SIZE>()?.to_vec()))
    }

    /// Wraps a secret that the KMS plugin decrypted. `source_type` tells whether it is a seed or a key.
    pub(super) fn from_decrypted(secret: Vec<u8>, source_type: i32) -> Result<Self, CipherError> {
        if source_type == SOURCE_TYPE_KEY {
            return aes::gcm(&secret).map(Self::LegacyKey);
        }
        if secret.len() < SIZE {
            return Err(CipherError::SeedSize(secret.len()));
        }
        Ok(Self::HkdfSeed(secret))
    }

    /// Returns the seed bytes for the KMS plugin to encrypt.
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::HkdfSeed(seed) => seed,
            Self::LegacyKey(_) => &[],
        }
    }

    pub(super) fn seal(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        match self {
            Self::LegacyKey(key) => key.seal(data, aad),
            Self::HkdfSeed(seed) => {
                // The info precedes the ciphertext, so that a reader can derive the same key.
                let info = random_bytes::<SIZE>()?;
                let ciphertext = derive_cipher(seed, &info)?.seal(data, aad)?;
                Ok([&info[..], &ciphertext].concat())
            }
        }
    }

    pub(super) fn open(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        match self {
            Self::LegacyKey(key) => key.open(data, aad),
            Self::HkdfSeed(seed) => {
                let (info, data) = data.split_at_checked(SIZE).ok_or(CipherError::TooShort)?;
                derive_cipher(seed, info)?.open(data, aad)
            }
        }
    }
}

/// Derives the key of one value. The seed is already uniformly random, so HKDF's extract step is skipped.
fn derive_cipher(seed: &[u8], info: &[u8]) -> Result<Box<dyn Cipher>, CipherError> {
    let info = [info];
    let prk = Prk::new_less_safe(HKDF_SHA256, seed);
    let output = prk.expand(&info, HKDF_SHA256).map_err(|_| CipherError::KeyDerivation)?;

    let mut key = [0; SIZE];
    output.fill(&mut key).map_err(|_| CipherError::KeyDerivation)?;
    aes::gcm(&key)
}
