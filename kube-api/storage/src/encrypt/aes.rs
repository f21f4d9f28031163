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

use super::error::CipherError;
use super::{Cipher, random_bytes};

const BLOCK_SIZE: usize = 16;
const NONCE_SIZE: usize = 12;

/// Creates an AES-CBC cipher from a key of 16, 24 or 32 bytes. Its output is a random IV followed by the
/// ciphertext.
pub(super) fn cbc(key: &[u8]) -> Result<Box<dyn Cipher>, CipherError> {
    match key.len() {
        16 => Ok(Box::new(CbcCipher(with_key::<Aes128>(key)?))),
        24 => Ok(Box::new(CbcCipher(with_key::<Aes192>(key)?))),
        _ => Ok(Box::new(CbcCipher(with_key::<Aes256>(key)?))),
    }
}

/// Creates an AES-GCM cipher from a key of 16, 24 or 32 bytes. Its output is a random nonce, the ciphertext,
/// and a tag that also authenticates the storage key.
pub(super) fn gcm(key: &[u8]) -> Result<Box<dyn Cipher>, CipherError> {
    match key.len() {
        16 => Ok(Box::new(GcmCipher(with_key::<AesGcm<Aes128, U12>>(key)?))),
        24 => Ok(Box::new(GcmCipher(with_key::<AesGcm<Aes192, U12>>(key)?))),
        _ => Ok(Box::new(GcmCipher(with_key::<AesGcm<Aes256, U12>>(key)?))),
    }
}

fn with_key<C: KeyInit>(key: &[u8]) -> Result<C, CipherError> {
    C::new_from_slice(key).map_err(|_| CipherError::AesKeySize(key.len()))
}

struct CbcCipher<C>(C);

impl<C> Cipher for CbcCipher<C>
where
    C: BlockCipherEncrypt + BlockCipherDecrypt + Clone + Send + Sync,
    Encryptor<C>: InnerIvInit<Inner = C> + BlockModeEncrypt,
    Decryptor<C>: InnerIvInit<Inner = C> + BlockModeDecrypt,
{
    fn seal(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, CipherError> {
        let iv = random_bytes::<BLOCK_SIZE>()?;
        let mode = Encryptor::inner_iv_slice_init(self.0.clone(), &iv).map_err(|_| CipherError::Seal)?;
        Ok([&iv[..], &mode.encrypt_padded_vec::<Pkcs7>(data)].concat())
    }

    fn open(&self, data: &[u8], _: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (iv, data) = data.split_at_checked(BLOCK_SIZE).ok_or(CipherError::TooShort)?;
        if data.len() % BLOCK_SIZE != 0 {
            return Err(CipherError::PartialBlock);
        }

        let mode = Decryptor::inner_iv_slice_init(self.0.clone(), iv).map_err(|_| CipherError::TooShort)?;
        let mut plain = mode.decrypt_padded_vec::<NoPadding>(data).map_err(|_| CipherError::PartialBlock)?;
        remove_padding(&mut plain)?;
        Ok(plain)
    }
}

/// Removes PKCS #7 padding. The library has one error for all invalid padding, where upstream has two.
fn remove_padding(plain: &mut Vec<u8>) -> Result<(), CipherError> {
    let padding = plain.last().copied().unwrap_or_default();
    if padding == 0 || usize::from(padding) > plain.len() {
        return Err(CipherError::NotPadded);
    }

    let length = plain.len() - usize::from(padding);
    if plain[length..].iter().any(|byte| *byte != padding) {
        return Err(CipherError::InvalidPadding);
    }
    plain.truncate(length);
    Ok(())
}

struct GcmCipher<C>(C);

impl<C: Aead + Send + Sync> Cipher for GcmCipher<C> {
    fn seal(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        let nonce_bytes = random_bytes::<NONCE_SIZE>()?;
        let nonce = Nonce::<C>::try_from(&nonce_bytes[..]).map_err(|_| CipherError::Seal)?;
        let ciphertext = self.0.encrypt(&nonce, Payload { msg: data, aad }).map_err(|_| CipherError::Seal)?;
        Ok([&nonce_bytes[..], &ciphertext].concat())
    }

    fn open(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (nonce_bytes, data) = data.split_at_checked(NONCE_SIZE).ok_or(CipherError::TooShort)?;
        let nonce = Nonce::<C>::try_from(nonce_bytes).map_err(|_| CipherError::TooShort)?;
        self.0.decrypt(&nonce, Payload { msg: data, aad }).map_err(|_| CipherError::GcmAuthentication)
    }
}
