//! Verifies content against its digest.

use ring::digest::{Context, SHA256, SHA512};

use super::RegistryError;
use crate::image::file_names::is_hex;

/// Hashes content incrementally and compares it with an expected digest.
pub(super) struct DigestVerifier {
    expected_hex: String,
    hasher: Context,
}

impl DigestVerifier {
    /// Creates a verifier for a `sha256:…` or `sha512:…` digest. Returns `None` if the digest is malformed or
    /// unsupported.
    pub(super) fn for_digest(digest: &str) -> Option<Self> {
        let (algorithm, hex) = match digest.split_once(':')? {
            ("sha256", hex) => (&SHA256, hex),
            ("sha512", hex) => (&SHA512, hex),
            _ => return None,
        };
        if !is_hex(hex, 2 * algorithm.output_len()) {
            return None;
        }
        Some(Self { expected_hex: hex.to_owned(), hasher: Context::new(algorithm) })
    }

    /// Like [`for_digest`](Self::for_digest), for a digest that a registry has supplied.
    pub(super) fn require(digest: &str) -> Result<Self, RegistryError> {
        Self::for_digest(digest)
            .ok_or_else(|| RegistryError::Content(format!("unsupported digest algorithm {digest:?}")))
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    /// Returns whether the hashed content matches the expected digest.
    pub(super) fn matches(self) -> bool {
        hex::encode(self.hasher.finish()) == self.expected_hex
    }

    /// Verifies a whole document. `description` names it in the error.
    pub(super) fn verify(mut self, content: &[u8], description: &str) -> Result<(), RegistryError> {
        self.update(content);
        if !self.matches() {
            return Err(RegistryError::Content(format!("{description}: digest mismatch")));
        }
        Ok(())
    }
}

/// Returns whether `text` is a well-formed digest of a supported algorithm.
pub(crate) fn is_digest(text: &str) -> bool {
    DigestVerifier::for_digest(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_verifier_supports_sha256_and_sha512() {
        // The digests of the empty string, from the FIPS 180 test vectors.
        let empty256 = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let empty512 = "sha512:cf83e1357eefb8bdf1542850d66d8007d620e4050b5715dc83f4a921d36ce9ce47d0d13c5d85f2b0ff8318d2877eec2f63b931bd47417a81a538327af927da3e";
        for digest in [empty256, empty512] {
            assert!(DigestVerifier::for_digest(digest).unwrap().matches(), "{digest}");
            let mut other = DigestVerifier::for_digest(digest).unwrap();
            other.update(b"x");
            assert!(!other.matches(), "{digest}");
        }
        for bad in ["", "sha256", "sha256:", "md5:00", &empty256.to_uppercase(), &empty512[..100]] {
            assert!(DigestVerifier::for_digest(bad).is_none(), "{bad}");
        }
    }
}
