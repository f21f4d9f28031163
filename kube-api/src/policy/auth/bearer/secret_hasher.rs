//! Keyed hashing, to compare secrets without storing them.

use kube_api_schema::error::{Error, Result};
use ring::hmac::{HMAC_SHA256, Key, Tag, sign, verify};
use ring::rand::SystemRandom;

/// Hashes secrets with HMAC under a random key. The duration of a comparison then reveals nothing about how
/// much of a guess was right, even for a map lookup.
#[derive(Debug, Clone)]
pub(super) struct SecretHasher(Key);

impl SecretHasher {
    pub(super) fn new() -> Result<Self> {
        let key = Key::generate(HMAC_SHA256, &SystemRandom::new());
        key.map(Self).map_err(|_| Error::internal("the system's random number generator failed"))
    }

    pub(super) fn hash_secret(&self, secret: &str) -> Tag {
        sign(&self.0, secret.as_bytes())
    }

    /// Checks in constant time whether `hash` is the HMAC of `secret`.
    pub(super) fn matches(&self, hash: &Tag, secret: &str) -> bool {
        verify(&self.0, secret.as_bytes(), hash.as_ref()).is_ok()
    }
}
