//! The `aescbc` and `aesgcm` providers for encryption at rest.

use aes::cipher::block_padding::{NoPadding, Pkcs7};
use aes::cipher::consts::U12;
use aes::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, InnerIvInit, KeyInit,
};
use aes::{Aes128, Aes192, Aes256};
use aes_gcm::AesGcm;
use aes_gcm::aead::{Aead, Nonce, Payload};
use cbc::{Decryptor, Encryptor};

use super::{Cipher, TOO_SHORT, random_bytes};

const BLOCK_SIZE: usize = 16;
const NONCE_SIZE: usize = 12;
const BAD_KEY: &str = "crypto/aes: invalid key size";

/// Creates an AES-CBC cipher from a key of 16, 24 or 32 bytes. Its output is a random IV followed by the
/// ciphertext.
pub(super) fn cbc(key: &[u8]) -> Result<Box<dyn Cipher>, String> {
    Ok(match key.len() {
        16 => Box::new(CbcCipher(Aes128::new_from_slice(key).map_err(bad_key)?)),
        24 => Box::new(CbcCipher(Aes192::new_from_slice(key).map_err(bad_key)?)),
        32 => Box::new(CbcCipher(Aes256::new_from_slice(key).map_err(bad_key)?)),
        length => return Err(format!("{BAD_KEY} {length}")),
    })
}

/// Creates an AES-GCM cipher from a key of 16, 24 or 32 bytes. Its output is a random nonce, the ciphertext,
/// and a tag that also authenticates the storage key.
pub(super) fn gcm(key: &[u8]) -> Result<Box<dyn Cipher>, String> {
    Ok(match key.len() {
        16 => Box::new(GcmCipher(AesGcm::<Aes128, U12>::new_from_slice(key).map_err(bad_key)?)),
        24 => Box::new(GcmCipher(AesGcm::<Aes192, U12>::new_from_slice(key).map_err(bad_key)?)),
        32 => Box::new(GcmCipher(AesGcm::<Aes256, U12>::new_from_slice(key).map_err(bad_key)?)),
        length => return Err(format!("{BAD_KEY} {length}")),
    })
}

fn bad_key(_: aes::cipher::InvalidLength) -> String {
    BAD_KEY.to_owned()
}

struct CbcCipher<C>(C);

impl<C> Cipher for CbcCipher<C>
where
    C: BlockCipherEncrypt + BlockCipherDecrypt + Clone + Send + Sync,
    Encryptor<C>: InnerIvInit<Inner = C> + BlockModeEncrypt,
    Decryptor<C>: InnerIvInit<Inner = C> + BlockModeDecrypt,
{
    fn seal(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let iv = random_bytes::<BLOCK_SIZE>()?;
        let mode = Encryptor::inner_iv_slice_init(self.0.clone(), &iv).map_err(|e| e.to_string())?;
        Ok([&iv[..], &mode.encrypt_padded_vec::<Pkcs7>(data)].concat())
    }

    fn open(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, String> {
        let (iv, data) = data.split_at_checked(BLOCK_SIZE).ok_or(TOO_SHORT)?;
        let bad_length = "the stored data is not a multiple of the block size";
        if data.len() % BLOCK_SIZE != 0 {
            return Err(bad_length.to_owned());
        }
        let mode = Decryptor::inner_iv_slice_init(self.0.clone(), iv).map_err(|e| e.to_string())?;
        let mut plain = mode.decrypt_padded_vec::<NoPadding>(data).map_err(|_| bad_length)?;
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

struct GcmCipher<C>(C);

impl<C: Aead + Send + Sync> Cipher for GcmCipher<C> {
    fn seal(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, String> {
        let nonce_bytes = random_bytes::<NONCE_SIZE>()?;
        let nonce = Nonce::<C>::try_from(&nonce_bytes[..]).map_err(|error| error.to_string())?;
        let ciphertext = self.0.encrypt(&nonce, Payload { msg: data, aad });
        Ok([&nonce_bytes[..], &ciphertext.map_err(|error| error.to_string())?].concat())
    }

    fn open(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, String> {
        let (nonce_bytes, data) = data.split_at_checked(NONCE_SIZE).ok_or(TOO_SHORT)?;
        let nonce = Nonce::<C>::try_from(nonce_bytes).map_err(|error| error.to_string())?;
        let plain = self.0.decrypt(&nonce, Payload { msg: data, aad });
        plain.map_err(|_| "cipher: message authentication failed".to_owned())
    }
}
