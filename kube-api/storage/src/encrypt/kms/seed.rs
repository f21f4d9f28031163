//! The secrets that the KMS plugin encrypts: DEK seeds, and the plain DEKs of earlier Kubernetes versions.

use std::fmt;

use ring::hkdf::{HKDF_SHA256, Prk};

use super::super::{Cipher, TOO_SHORT, aes, random_bytes};

/// The size in bytes of a seed, of the HKDF info, and of a derived key.
const SIZE: usize = 32;

/// A decrypted source of data encryption keys (DEKs).
pub(super) enum DekSource {
    /// A seed from which each value's own key is derived with HKDF.
    HkdfSeed(Vec<u8>),
    /// A single legacy key for all values, used only for reading.
    LegacyKey(Box<dyn Cipher>),
}

impl fmt::Debug for DekSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed")
    }
}

impl DekSource {
    pub(super) fn new() -> Result<Self, String> {
        Ok(Self::HkdfSeed(random_bytes::<SIZE>()?.to_vec()))
    }

    /// Wraps a secret that the KMS plugin decrypted. `source_type` tells whether it is a seed or a key.
    pub(super) fn from_decrypted(secret: Vec<u8>, source_type: i32) -> Result<Self, String> {
        if source_type == 0 {
            return aes::gcm(&secret).map(Self::LegacyKey);
        }
        if secret.len() < SIZE {
            return Err(format!("invalid seed length {} used for key generation", secret.len()));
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

    pub(super) fn seal(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, String> {
        match self {
            Self::LegacyKey(key) => key.seal(data, aad),
            Self::HkdfSeed(seed) => {
                let info = random_bytes::<SIZE>()?;
                Ok([&info[..], &derive_cipher(seed, &info)?.seal(data, aad)?].concat())
            }
        }
    }

    pub(super) fn open(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, String> {
        match self {
            Self::LegacyKey(key) => key.open(data, aad),
            Self::HkdfSeed(seed) => {
                let (info, data) = data.split_at_checked(SIZE).ok_or(TOO_SHORT)?;
                derive_cipher(seed, info)?.open(data, aad)
            }
        }
    }
}

fn derive_cipher(seed: &[u8], info: &[u8]) -> Result<Box<dyn Cipher>, String> {
    let failed = |_| "failed to KDF expand seed with info".to_owned();
    let mut key = [0; SIZE];
    let info = [info];
    let prk = Prk::new_less_safe(HKDF_SHA256, seed);
    prk.expand(&info, HKDF_SHA256).and_then(|stream| stream.fill(&mut key)).map_err(failed)?;
    aes::gcm(&key)
}
