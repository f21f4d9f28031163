//! The encryption providers of one resource. The first one encrypts, and all of them are tried for decryption.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::Cipher;
use super::error::TransformError;
use super::kms::KmsProvider;

/// The prefix of every encrypted value, which no plain object starts with.
pub(crate) const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";

/// An encryption provider: identity, static keys or KMS.
#[derive(Debug)]
pub(super) enum EncryptionProvider {
    /// Stores values unencrypted.
    Identity,
    StaticKeys(StaticKeyProvider),
    Kms(Arc<KmsProvider>),
}

/// One key of a [`StaticKeyProvider`].
pub(super) struct NamedCipher {
    /// The key's name followed by a colon, as it appears in a stored value.
    pub(super) prefix: String,
    pub(super) cipher: Box<dyn Cipher>,
}

/// The keys of an `aescbc`, `aesgcm` or `secretbox` provider. An encrypted value is prefixed with the name of
/// its key.
pub(super) struct StaticKeyProvider {
    pub(super) prefix: &'static str,
    /// Upstream's name for this transformer, used in error messages.
    pub(super) transformer_name: &'static str,
    pub(super) keys: Vec<NamedCipher>,
}

impl fmt::Debug for StaticKeyProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticKeyProvider").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// The plaintext of a stored value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DecryptedValue {
    pub(super) plain: Bytes,
    /// Whether a write would use another key or provider than the one that this value was stored with.
    pub(super) is_stale: bool,
}

impl EncryptionProvider {
    fn prefix(&self) -> &str {
        match self {
            Self::Identity => "",
            Self::StaticKeys(keys) => keys.prefix,
            Self::Kms(service) => service.prefix(),
        }
    }

    pub(super) fn kms(&self) -> Option<&KmsProvider> {
        match self {
            Self::Kms(service) => Some(service),
            _ => None,
        }
    }

    async fn decrypt(&self, data: &[u8], storage_key: &[u8]) -> Result<DecryptedValue, TransformError> {
        match self {
            Self::Identity => Ok(DecryptedValue { plain: Bytes::copy_from_slice(data), is_stale: false }),
            Self::StaticKeys(keys) => keys.decrypt(data, storage_key),
            Self::Kms(service) => Ok(service.decrypt(data, storage_key).await?),
        }
    }

    fn encrypt(&self, data: &Bytes, storage_key: &[u8]) -> Result<Bytes, TransformError> {
        match self {
            Self::Identity => Ok(data.clone()),
            Self::StaticKeys(provider) => {
                let key = provider.keys.first().ok_or(TransformError::NoKeys)?;
                let ciphertext = key.cipher.seal(data, storage_key)?;
                Ok([provider.prefix.as_bytes(), key.prefix.as_bytes(), &ciphertext].concat().into())
            }
            Self::Kms(service) => {
                let ciphertext = service.encrypt(data, storage_key)?;
                Ok([service.prefix().as_bytes(), &ciphertext].concat().into())
            }
        }
    }
}

impl StaticKeyProvider {
    fn decrypt(&self, data: &[u8], storage_key: &[u8]) -> Result<DecryptedValue, TransformError> {
        let mut errors = Vec::new();
        for (index, key) in self.keys.iter().enumerate() {
            let Some(ciphertext) = data.strip_prefix(key.prefix.as_bytes()) else { continue };
            match key.cipher.open(ciphertext, storage_key) {
                Ok(plain) => return Ok(DecryptedValue { plain: plain.into(), is_stale: index > 0 }),
                Err(error) => errors.push(error.into()),
            }
        }

        if errors.is_empty() {
            return Err(TransformError::UnknownKey { transformer: self.transformer_name });
        }
        Err(TransformError::AllFailed(errors))
    }
}

/// The ordered encryption providers of one resource.
#[derive(Debug, Clone, Default)]
pub(super) struct ProviderChain {
    pub(super) providers: Vec<Arc<EncryptionProvider>>,
}

impl ProviderChain {
    /// Decrypts a value. An old and a new key may share a name, so a failure does not stop the remaining
    /// providers from being tried.
    pub(super) async fn decrypt(
        &self,
        data: &Bytes,
        storage_key: &[u8],
    ) -> Result<DecryptedValue, TransformError> {
        let mut errors = Vec::new();
        for (index, provider) in self.providers.iter().enumerate() {
            let is_write_provider = index == 0;
            if matches!(**provider, EncryptionProvider::Identity) {
                // Its empty prefix matches everything, but ciphertext is for a later provider.
                if data.starts_with(ENCRYPTED_PREFIX) {
                    continue;
                }
                return Ok(DecryptedValue { plain: data.clone(), is_stale: !is_write_provider });
            }

            let Some(rest) = data.strip_prefix(provider.prefix().as_bytes()) else { continue };
            match provider.decrypt(rest, storage_key).await {
                Ok(mut value) => {
                    value.is_stale |= !is_write_provider;
                    return Ok(value);
                }
                Err(error) => errors.push(error),
            }
        }

        if errors.is_empty() {
            return Err(TransformError::UnknownProvider);
        }
        Err(TransformError::AllFailed(errors))
    }

    /// Returns whether a value was encrypted by a KMS provider that is currently unhealthy.
    pub(super) fn needs_unhealthy_kms(&self, data: &[u8]) -> bool {
        let mut services = self.providers.iter().filter_map(|provider| provider.kms());
        services.any(|service| !service.is_healthy() && data.starts_with(service.prefix().as_bytes()))
    }

    /// Encrypts a value with the first provider.
    pub(super) fn encrypt(&self, data: &Bytes, storage_key: &[u8]) -> Result<Bytes, TransformError> {
        match self.providers.first() {
            Some(provider) => provider.encrypt(data, storage_key),
            None => Ok(data.clone()),
        }
    }
}

/// Reads a value of a resource that has no encryption configured. Fails if the value is encrypted.
pub(super) fn read_unencrypted(data: &Bytes) -> Result<DecryptedValue, TransformError> {
    if data.starts_with(ENCRYPTED_PREFIX) {
        return Err(TransformError::UnexpectedCiphertext);
    }
    Ok(DecryptedValue { plain: data.clone(), is_stale: false })
}
