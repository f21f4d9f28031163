//! Secrets that the service encrypts: seeds of keys, and keys of earlier versions.

use std::fmt;

use ring::hkdf::{HKDF_SHA256, Prk};

use super::super::{Cipher, TOO_SHORT, aes, random};

/// Bytes of a seed, of what a key is derived by, and of the key.
const SIZE: usize = 32;

/// See the module.
pub(super) enum Seed {
    /// Each value has a key of its own.
    Many(Vec<u8>),
    /// One key for all values, which are only read.
    One(Box<dyn Cipher>),
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed")
    }
}

impl Seed {
    pub(super) fn new() -> Result<Self, String> {
        Ok(Self::Many(random::<SIZE>()?.to_vec()))
    }

    /// What the service has decrypted; `source_type` says what it is.
    pub(super) fn of(secret: Vec<u8>, source_type: i32) -> Result<Self, String> {
        if source_type == 0 {
            return aes::gcm(&secret).map(Self::One);
        }
        if secret.len() < SIZE {
            return Err(format!("invalid seed length {} used for key generation", secret.len()));
        }
        Ok(Self::Many(secret))
    }

    /// What the service encrypts.
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Many(seed) => seed,
            Self::One(_) => &[],
        }
    }

    pub(super) fn seal(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String> {
        match self {
            Self::One(key) => key.seal(data, place),
            Self::Many(seed) => {
                let info = random::<SIZE>()?;
                Ok([&info[..], &derived(seed, &info)?.seal(data, place)?].concat())
            }
        }
    }

    pub(super) fn open(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String> {
        match self {
            Self::One(key) => key.open(data, place),
            Self::Many(seed) => {
                let (info, data) = data.split_at_checked(SIZE).ok_or(TOO_SHORT)?;
                derived(seed, info)?.open(data, place)
            }
        }
    }
}

fn derived(seed: &[u8], info: &[u8]) -> Result<Box<dyn Cipher>, String> {
    let failed = |_| "failed to KDF expand seed with info".to_owned();
    let mut key = [0; SIZE];
    let info = [info];
    let prk = Prk::new_less_safe(HKDF_SHA256, seed);
    prk.expand(&info, HKDF_SHA256).and_then(|stream| stream.fill(&mut key)).map_err(failed)?;
    aes::gcm(&key)
}
