//! The encryption providers of one resource. The first one encrypts, and all of them are tried for decryption.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::Cipher;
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

/// A key's name, with a trailing colon, and its cipher.
pub(super) type NamedCipher = (String, Box<dyn Cipher>);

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

/// A decrypted value, and whether it is stale: not encrypted with the current write key.
pub(super) type DecryptedValue = (Bytes, bool);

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

    async fn decrypt(&self, data: &[u8], storage_key: &[u8]) -> Result<DecryptedValue, String> {
        match self {
            Self::Identity => Ok((Bytes::copy_from_slice(data), false)),
            Self::StaticKeys(keys) => keys.decrypt(data, storage_key),
            Self::Kms(service) => service.decrypt(data, storage_key).await,
        }
    }

    fn encrypt(&self, data: &[u8], storage_key: &[u8]) -> Result<Vec<u8>, String> {
        let (name, ciphertext) = match self {
            Self::Identity => ("", data.to_vec()),
            Self::StaticKeys(keys) => {
                let (name, cipher) = keys.keys.first().ok_or("the provider has no keys")?;
                (name.as_str(), cipher.seal(data, storage_key)?)
            }
            Self::Kms(service) => ("", service.encrypt(data, storage_key)?),
        };
        Ok([self.prefix().as_bytes(), name.as_bytes(), &ciphertext].concat())
    }
}

impl StaticKeyProvider {
    fn decrypt(&self, data: &[u8], storage_key: &[u8]) -> Result<DecryptedValue, String> {
        let mut errors = Vec::new();
        for (at, (name, cipher)) in self.keys.iter().enumerate() {
            if let Some(data) = data.strip_prefix(name.as_bytes()) {
                match cipher.open(data, storage_key) {
                    Ok(plain) => return Ok((plain.into(), at > 0)),
                    Err(error) => errors.push(error),
                }
            }
        }
        let unknown =
            || format!("no matching key was found for the provided {} transformer", self.transformer_name);
        Err(if errors.is_empty() { unknown() } else { aggregate_errors(&errors) })
    }
}

/// The ordered encryption providers of one resource.
#[derive(Debug, Clone, Default)]
pub(super) struct ProviderChain(pub(super) Vec<Arc<EncryptionProvider>>);

impl ProviderChain {
    /// Decrypts a value. An old and a new key may share a name, so a failure does not stop the remaining
    /// providers from being tried.
    pub(super) async fn decrypt(&self, data: &Bytes, storage_key: &[u8]) -> Result<DecryptedValue, String> {
        let mut errors = Vec::new();
        for (at, provider) in self.0.iter().enumerate() {
            if matches!(**provider, EncryptionProvider::Identity) {
                if data.starts_with(ENCRYPTED_PREFIX) {
                    continue;
                }
                return Ok((data.clone(), at > 0));
            }
            let Some(rest) = data.strip_prefix(provider.prefix().as_bytes()) else { continue };
            match provider.decrypt(rest, storage_key).await {
                Ok((plain, is_stale)) => return Ok((plain, is_stale || at > 0)),
                Err(error) => errors.push(error),
            }
        }
        Err(if errors.is_empty() { "no matching prefix found".to_owned() } else { aggregate_errors(&errors) })
    }

    /// Returns whether a value was encrypted by a KMS provider that is currently unhealthy.
    pub(super) fn needs_unhealthy_kms(&self, data: &[u8]) -> bool {
        let mut services = self.0.iter().filter_map(|provider| provider.kms());
        services.any(|service| !service.is_healthy() && data.starts_with(service.prefix().as_bytes()))
    }

    /// Encrypts a value with the first provider.
    pub(super) fn encrypt(&self, data: &Bytes, storage_key: &[u8]) -> Result<Bytes, String> {
        match self.0.first() {
            Some(provider) if !matches!(**provider, EncryptionProvider::Identity) => {
                provider.encrypt(data, storage_key).map(Bytes::from)
            }
            _ => Ok(data.clone()),
        }
    }
}

/// Reads a value of a resource that has no encryption configured. Fails if the value is encrypted.
pub(super) fn read_unencrypted(data: &Bytes) -> Result<DecryptedValue, String> {
    if data.starts_with(ENCRYPTED_PREFIX) {
        return Err("identity transformer tried to read encrypted data".to_owned());
    }
    Ok((data.clone(), false))
}

/// Joins several errors into one message, like upstream's aggregate errors.
pub(super) fn aggregate_errors(errors: &[String]) -> String {
    match errors {
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}
