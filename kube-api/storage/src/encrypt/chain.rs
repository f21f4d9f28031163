//! The providers of one resource: the first one writes, all of them read.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::Cipher;
use super::kms::Kms;

/// What every encrypted value begins with; no object does.
pub(crate) const ENCRYPTED: &[u8] = b"k8s:enc:";

/// One way to encrypt, or none.
#[derive(Debug)]
pub(super) enum Provider {
    /// Values stay as they are.
    Identity,
    Keys(Keys),
    Kms(Arc<Kms>),
}

/// A key by its name, with a colon.
pub(super) type Named = (String, Box<dyn Cipher>);

/// Keys of one kind. Which one was used stands before a value.
pub(super) struct Keys {
    pub(super) prefix: &'static str,
    /// What upstream calls this kind.
    pub(super) called: &'static str,
    pub(super) keys: Vec<Named>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// A value as it was before it was encrypted, and whether it would be encrypted otherwise today.
pub(super) type Opened = (Bytes, bool);

impl Provider {
    fn prefix(&self) -> &str {
        match self {
            Self::Identity => "",
            Self::Keys(keys) => keys.prefix,
            Self::Kms(service) => service.prefix(),
        }
    }

    pub(super) fn service(&self) -> Option<&Kms> {
        match self {
            Self::Kms(service) => Some(service),
            _ => None,
        }
    }

    async fn open(&self, data: &[u8], place: &[u8]) -> Result<Opened, String> {
        match self {
            Self::Identity => Ok((Bytes::copy_from_slice(data), false)),
            Self::Keys(keys) => keys.open(data, place),
            Self::Kms(service) => service.open(data, place).await,
        }
    }

    fn seal(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String> {
        let (name, hidden) = match self {
            Self::Identity => ("", data.to_vec()),
            Self::Keys(keys) => {
                let (name, cipher) = keys.keys.first().ok_or("the provider has no keys")?;
                (name.as_str(), cipher.seal(data, place)?)
            }
            Self::Kms(service) => ("", service.seal(data, place)?),
        };
        Ok([self.prefix().as_bytes(), name.as_bytes(), &hidden].concat())
    }
}

impl Keys {
    fn open(&self, data: &[u8], place: &[u8]) -> Result<Opened, String> {
        let mut errors = Vec::new();
        for (at, (name, cipher)) in self.keys.iter().enumerate() {
            if let Some(data) = data.strip_prefix(name.as_bytes()) {
                match cipher.open(data, place) {
                    Ok(plain) => return Ok((plain.into(), at > 0)),
                    Err(error) => errors.push(error),
                }
            }
        }
        let unknown = || format!("no matching key was found for the provided {} transformer", self.called);
        Err(if errors.is_empty() { unknown() } else { several(&errors) })
    }
}

/// See the module.
#[derive(Debug, Clone, Default)]
pub(super) struct Chain(pub(super) Vec<Arc<Provider>>);

impl Chain {
    /// Decrypts a value. Two keys may have one name, the new and the old one: whoever fails keeps none of the others from trying.
    pub(super) async fn open(&self, data: &Bytes, place: &[u8]) -> Result<Opened, String> {
        let mut errors = Vec::new();
        for (at, provider) in self.0.iter().enumerate() {
            if matches!(**provider, Provider::Identity) {
                if data.starts_with(ENCRYPTED) {
                    continue;
                }
                return Ok((data.clone(), at > 0));
            }
            let Some(rest) = data.strip_prefix(provider.prefix().as_bytes()) else { continue };
            match provider.open(rest, place).await {
                Ok((plain, is_stale)) => return Ok((plain, is_stale || at > 0)),
                Err(error) => errors.push(error),
            }
        }
        Err(if errors.is_empty() { "no matching prefix found".to_owned() } else { several(&errors) })
    }

    /// Whether a value is of a key management service that does not answer now.
    pub(super) fn waits_for_service(&self, data: &[u8]) -> bool {
        let mut services = self.0.iter().filter_map(|provider| provider.service());
        services.any(|service| !service.is_healthy() && data.starts_with(service.prefix().as_bytes()))
    }

    /// Encrypts a value.
    pub(super) fn seal(&self, data: &Bytes, place: &[u8]) -> Result<Bytes, String> {
        match self.0.first() {
            Some(provider) if !matches!(**provider, Provider::Identity) => {
                provider.seal(data, place).map(Bytes::from)
            }
            _ => Ok(data.clone()),
        }
    }
}

/// A value that nobody has encrypted, where no rule says that anybody should.
pub(super) fn plain(data: &Bytes) -> Result<Opened, String> {
    if data.starts_with(ENCRYPTED) {
        return Err("identity transformer tried to read encrypted data".to_owned());
    }
    Ok((data.clone(), false))
}

/// Errors in one text, as upstream writes them.
pub(super) fn several(errors: &[String]) -> String {
    match errors {
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}
