//! The `secretbox` provider for encryption at rest (XSalsa20 and Poly1305).

use crypto_secretbox::aead::{Aead, KeyInit};
use crypto_secretbox::{Nonce, XSalsa20Poly1305};

use super::{Cipher, TOO_SHORT, random_bytes};

const NONCE_SIZE: usize = 24;
const TAG_SIZE: usize = 16;

struct Secretbox(XSalsa20Poly1305);

/// Creates a secretbox cipher from a 32-byte key. Its output is a random nonce, a tag and the ciphertext.
pub(super) fn secretbox(key: &[u8]) -> Result<Box<dyn Cipher>, String> {
    let cipher = XSalsa20Poly1305::new_from_slice(key);
    let to_error = |_| format!("expected key size 32 for secretbox provider, got {}", key.len());
    Ok(Box::new(Secretbox(cipher.map_err(to_error)?)))
}

impl Cipher for Secretbox {
    fn seal(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let nonce = random_bytes::<NONCE_SIZE>()?;
        let ciphertext = self.0.encrypt(&Nonce::from(nonce), data).map_err(|error| error.to_string())?;
        Ok([&nonce[..], &ciphertext].concat())
    }

    fn open(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let (nonce, data) = data.split_first_chunk::<NONCE_SIZE>().ok_or(TOO_SHORT)?;
        if data.len() < TAG_SIZE {
            return Err(TOO_SHORT.to_owned());
        }
        // Upstream reports this message for every decryption failure.
        let to_error = |_| "output array was not large enough for encryption".to_owned();
        self.0.decrypt(&Nonce::from(*nonce), data).map_err(to_error)
    }
}
