//! The certificate key, which encrypts the cluster's private keys so that a bootstrap token alone does not
//! reveal them.

use std::fmt;
use std::str::FromStr;

use kube_cluster_compose::Failure;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

/// An AES-256-GCM key. The administrator copies it to the joining machine; it is never stored in the cluster.
#[derive(Clone)]
pub struct CertificateKey([u8; 32]);

impl CertificateKey {
    pub(crate) fn generate() -> Result<Self, Failure> {
        random().map(Self)
    }

    /// Encrypts `text`. Returns the nonce, followed by the ciphertext and its tag.
    pub(crate) fn seal(&self, mut text: Vec<u8>) -> Result<Vec<u8>, Failure> {
        let nonce = random::<NONCE_LEN>()?;
        let cipher = self.cipher().ok_or("failed to encrypt the keys")?;

        // ring's errors carry no information.
        cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)
            .map_err(|_| "failed to encrypt the keys")?;
        Ok([&nonce, text.as_slice()].concat())
    }

    /// Decrypts `sealed`. Returns `None` if it was encrypted with another key or has been tampered with.
    pub(crate) fn open(&self, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
        let (nonce, ciphertext) = sealed.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let text = self.cipher()?.open_in_place(nonce, Aad::empty(), ciphertext).ok()?;
        Some(text.to_vec())
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.0).ok().map(LessSafeKey::new)
    }
}

fn random<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "failed to generate random bytes")?;
    Ok(bytes)
}

/// Parses the key's hexadecimal form. The error is the validation message for the user.
impl FromStr for CertificateKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| "expected 64 hexadecimal digits")
    }
}

impl fmt::Display for CertificateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for CertificateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateKey").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_key_rejects_wrong_key_and_tampered_data() {
        let key = CertificateKey::generate().unwrap();
        let other = CertificateKey::generate().unwrap();
        let mut sealed = key.seal(b"secret".into()).unwrap();
        let typed: CertificateKey = key.to_string().parse().unwrap();
        assert_eq!(typed.open(sealed.clone()).unwrap(), b"secret");
        assert_eq!(other.open(sealed.clone()), None);
        sealed[NONCE_LEN] ^= 1;
        assert_eq!((key.open(sealed), key.open(Vec::new())), (None, None));
        for wrong in ["0".repeat(63), "0".repeat(66), "g".repeat(64), "ä".repeat(32)] {
            assert!(wrong.parse::<CertificateKey>().is_err(), "{wrong}");
        }
    }
}
