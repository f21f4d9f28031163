//! The `secretbox` provider for encryption at rest (XSalsa20 and Poly1305).

use crypto_secretbox::aead::{Aead, KeyInit};
use crypto_secretbox::{Nonce, XSalsa20Poly1305};

use super::error::CipherError;
use super::{Cipher, random_bytes};

const NONCE_SIZE: usize = 24;
const TAG_SIZE: usize = 16;

struct Secretbox(XSalsa20Poly1305);

/// Creates a secretbox cipher from a 32-byte key. Its output is a random nonce, a tag and the ciphertext.
pub(super) fn secretbox(key: &[u8]) -> Result<Box<dyn Cipher>, CipherError> {
    let cipher =
        XSalsa20Poly1305::new_from_slice(key).map_err(|_| CipherError::SecretboxKeySize(key.len()))?;
    Ok(Box::new(Secretbox(cipher)))
}

impl Cipher for Secretbox {
    fn seal(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, CipherError> {
        let nonce = random_bytes::<NONCE_SIZE>()?;
        let ciphertext = self.0.encrypt(&Nonce::from(nonce), data).map_err(|_| CipherError::Seal)?;
        Ok([&nonce[..], &ciphertext].concat())
    }

    fn open(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (nonce, data) = data.split_first_chunk::<NONCE_SIZE>().ok_or(CipherError::TooShort)?;
        if data.len() < TAG_SIZE {
            return Err(CipherError::TooShort);
        }
        self.0.decrypt(&Nonce::from(*nonce), data).map_err(|_| CipherError::SecretboxAuthentication)
    }
}
