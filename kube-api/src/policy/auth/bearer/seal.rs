//! Secrets that are compared, and never kept.

use kube_api_schema::error::{Error, Result};
use ring::hmac::{HMAC_SHA256, Key, Tag, sign, verify};
use ring::rand::SystemRandom;

/// Turns secrets into seals by a key that nobody knows. So how long a comparison takes says nothing about how much of a guess was right, also
/// when a seal is looked up in a map.
#[derive(Debug, Clone)]
pub(super) struct Sealer(Key);

impl Sealer {
    pub(super) fn new() -> Result<Self> {
        let key = Key::generate(HMAC_SHA256, &SystemRandom::new());
        key.map(Self).map_err(|_| Error::internal("the system's random number generator failed"))
    }

    pub(super) fn seal(&self, secret: &str) -> Tag {
        sign(&self.0, secret.as_bytes())
    }

    /// Whether a seal is that of a secret.
    pub(super) fn opens(&self, seal: &Tag, secret: &str) -> bool {
        verify(&self.0, secret.as_bytes(), seal.as_ref()).is_ok()
    }
}
