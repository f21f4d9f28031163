//! AES in the modes that upstream offers.

use aes::cipher::block_padding::{NoPadding, Pkcs7};
use aes::cipher::consts::U12;
use aes::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, InnerIvInit, KeyInit,
};
use aes::{Aes128, Aes192, Aes256};
use aes_gcm::AesGcm;
use aes_gcm::aead::{Aead, Nonce, Payload};
use cbc::{Decryptor, Encryptor};

use super::{Cipher, TOO_SHORT, random};

const BLOCK: usize = 16;
const NONCE: usize = 12;
const BAD_KEY: &str = "crypto/aes: invalid key size";

/// AES-CBC with a key of 16, 24 or 32 bytes: a random vector, and what it hides.
pub(super) fn cbc(key: &[u8]) -> Result<Box<dyn Cipher>, String> {
    Ok(match key.len() {
        16 => Box::new(Cbc(Aes128::new_from_slice(key).map_err(bad_key)?)),
        24 => Box::new(Cbc(Aes192::new_from_slice(key).map_err(bad_key)?)),
        32 => Box::new(Cbc(Aes256::new_from_slice(key).map_err(bad_key)?)),
        length => return Err(format!("{BAD_KEY} {length}")),
    })
}

/// AES-GCM with such a key: a random number, what it hides, and a tag over that and the place.
pub(super) fn gcm(key: &[u8]) -> Result<Box<dyn Cipher>, String> {
    Ok(match key.len() {
        16 => Box::new(Gcm(AesGcm::<Aes128, U12>::new_from_slice(key).map_err(bad_key)?)),
        24 => Box::new(Gcm(AesGcm::<Aes192, U12>::new_from_slice(key).map_err(bad_key)?)),
        32 => Box::new(Gcm(AesGcm::<Aes256, U12>::new_from_slice(key).map_err(bad_key)?)),
        length => return Err(format!("{BAD_KEY} {length}")),
    })
}

fn bad_key(_: aes::cipher::InvalidLength) -> String {
    BAD_KEY.to_owned()
}

struct Cbc<C>(C);

impl<C> Cipher for Cbc<C>
where
    C: BlockCipherEncrypt + BlockCipherDecrypt + Clone + Send + Sync,
    Encryptor<C>: InnerIvInit<Inner = C> + BlockModeEncrypt,
    Decryptor<C>: InnerIvInit<Inner = C> + BlockModeDecrypt,
{
    fn seal(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let vector = random::<BLOCK>()?;
        let mode = Encryptor::inner_iv_slice_init(self.0.clone(), &vector).map_err(|e| e.to_string())?;
        Ok([&vector[..], &mode.encrypt_padded_vec::<Pkcs7>(data)].concat())
    }

    fn open(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let (vector, data) = data.split_at_checked(BLOCK).ok_or(TOO_SHORT)?;
        let odd = "the stored data is not a multiple of the block size";
        if data.len() % BLOCK != 0 {
            return Err(odd.to_owned());
        }
        let mode = Decryptor::inner_iv_slice_init(self.0.clone(), vector).map_err(|e| e.to_string())?;
        let mut plain = mode.decrypt_padded_vec::<NoPadding>(data).map_err(|_| odd)?;
        let padding = plain.last().copied().unwrap_or_default();
        let length = plain.len().checked_sub(usize::from(padding)).filter(|_| padding > 0);
        let length = length.ok_or("invalid PKCS7 data (empty or not padded)")?;
        if plain.iter().skip(length).any(|byte| *byte != padding) {
            return Err("invalid padding on input".to_owned());
        }
        plain.truncate(length);
        Ok(plain)
    }
}

struct Gcm<C>(C);

impl<C: Aead + Send + Sync> Cipher for Gcm<C> {
    fn seal(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String> {
        let number = random::<NONCE>()?;
        let nonce = Nonce::<C>::try_from(&number[..]).map_err(|error| error.to_string())?;
        let hidden = self.0.encrypt(&nonce, Payload { msg: data, aad: place });
        Ok([&number[..], &hidden.map_err(|error| error.to_string())?].concat())
    }

    fn open(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String> {
        let (number, data) = data.split_at_checked(NONCE).ok_or(TOO_SHORT)?;
        let nonce = Nonce::<C>::try_from(number).map_err(|error| error.to_string())?;
        let plain = self.0.decrypt(&nonce, Payload { msg: data, aad: place });
        plain.map_err(|_| "cipher: message authentication failed".to_owned())
    }
}
