//! XSalsa20 and Poly1305.

use crypto_secretbox::aead::{Aead, KeyInit};
use crypto_secretbox::{Nonce, XSalsa20Poly1305};

use super::{Cipher, TOO_SHORT, random};

const NONCE: usize = 24;
const TAG: usize = 16;

struct Secretbox(XSalsa20Poly1305);

/// A secretbox with a key of 32 bytes: a random number, a tag, and what it is of.
pub(super) fn secretbox(key: &[u8]) -> Result<Box<dyn Cipher>, String> {
    let cipher = XSalsa20Poly1305::new_from_slice(key);
    let wrong = |_| format!("expected key size 32 for secretbox provider, got {}", key.len());
    Ok(Box::new(Secretbox(cipher.map_err(wrong)?)))
}

impl Cipher for Secretbox {
    fn seal(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let number = random::<NONCE>()?;
        let hidden = self.0.encrypt(&Nonce::from(number), data).map_err(|error| error.to_string())?;
        Ok([&number[..], &hidden].concat())
    }

    fn open(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let (number, data) = data.split_first_chunk::<NONCE>().ok_or(TOO_SHORT)?;
        if data.len() < TAG {
            return Err(TOO_SHORT.to_owned());
        }
        // Upstream says so whatever is wrong.
        let wrong = |_| "output array was not large enough for encryption".to_owned();
        self.0.decrypt(&Nonce::from(*number), data).map_err(wrong)
    }
}
