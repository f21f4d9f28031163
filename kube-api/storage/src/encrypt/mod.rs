//! Encryption at rest: what an `EncryptionConfiguration` says about objects in the store.
//!
//! Values are encrypted on their way into the store and decrypted on their way out; nothing else knows of it. They look as upstream writes them, with
//! the same prefixes and authenticated data (the key in the store), so that either server reads what the other has written there.
//!
//! # Rules
//! - The first provider of a resource encrypts, and all of them decrypt. To rotate to a new key, put it first; to
//!   re-encrypt stored objects, write them back unchanged.
//! - Plaintext values stay readable as long as `identity` is among the providers.
//! - A value that cannot be decrypted is an error on every read, lists included, and never counts as absent. With
//!   `Builder::require_decryptable` a server that lacks a key does not start.
//! - `aesgcm` and `kms` detect a value that was moved to another store key; `aescbc` and `secretbox` do not, and
//!   `aescbc` does not detect every modification either.
//! - A KMS plugin is called over its socket (KMS v2 only). While it is unavailable, everything that was read or written
//!   before stays readable, and writes continue for three minutes.

mod aes;
mod chain;
mod check;
mod config;
mod kms;
mod rules;
mod secretbox;
mod store;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use parking_lot::RwLock;
use sha2::{Digest, Sha256};

use crate::reload::Reloads;
use rules::Rules;

pub(crate) use chain::ENCRYPTED;
#[doc(hidden)]
pub use store::EncryptedStore;

/// How often a file is looked at that may change.
const POLL: Duration = Duration::from_secs(60);

/// Encrypts with one key, or decrypts. `place` is where the value lies.
trait Cipher: Send + Sync {
    fn seal(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String>;
    fn open(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String>;
}

/// What a file says about encrypting objects, see [the module](self). Cheap to clone.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use kube_api_storage::encrypt::Encryption;
///
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "
/// apiVersion: apiserver.config.k8s.io/v1
/// kind: EncryptionConfiguration
/// resources:
/// - resources: [secrets]
///   providers:
///   - secretbox: {keys: [{name: key1, secret: YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY=}]}
///   - identity: {}
/// ")?;
/// let encryption = Encryption::open(file.path()).await?;
/// // Hand it to `ApiServer::builder(store).encryption(..)`.
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Encryption(Arc<Shared>, Option<crate::stock::Keys>);

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    now: RwLock<(Arc<Rules>, Hash)>,
    reloads: Arc<Reloads>,
}

/// Of the file, so that nobody keeps the keys in it.
type Hash = [u8; 32];

impl Encryption {
    /// Reads a file. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::BadRequest`] says what is wrong with the file.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        let (text, hash) = read(&path).await?;
        let rules = Rules::read(&text).await.map_err(Error::bad_request)?;
        let reloads = Arc::new(Reloads::new("encryption", &text));
        Ok(Self(Arc::new(Shared { path, now: RwLock::new((Arc::new(rules), hash)), reloads }), None))
    }

    /// From now on the file is looked at every minute, and what it says takes effect if it makes sense. Must be called within a tokio runtime.
    #[must_use]
    pub fn reloading(self) -> Self {
        self.reloading_every(POLL)
    }

    /// Reloads the file as [`reloading`](Self::reloading) does, at this interval.
    #[must_use]
    pub fn reloading_every(self, interval: Duration) -> Self {
        tokio::spawn(follow(Arc::downgrade(&self.0), interval));
        self
    }

    /// The same providers, which authenticate these keys in place of the server's own.
    #[doc(hidden)]
    #[must_use]
    pub fn with_keys(self, keys: Option<crate::stock::Keys>) -> Self {
        Self(self.0, keys)
    }

    fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.0.now.read().0)
    }

    /// What became of changes of the file.
    #[doc(hidden)]
    pub fn reloads(&self) -> Arc<Reloads> {
        Arc::clone(&self.0.reloads)
    }

    /// Whether every KMS provider can be used; `None`: there is none.
    #[doc(hidden)]
    pub fn health(&self) -> Option<bool> {
        self.rules().health()
    }
}

impl Shared {
    /// Takes over what the file says now. Whether it says something else than before.
    async fn reload(&self) -> Result<bool> {
        let (text, hash) = read(&self.path).await?;
        if hash == self.now.read().1 {
            return Ok(false);
        }
        let rules = Rules::read(&text).await.map_err(Error::bad_request)?;
        if rules.health() == Some(false) {
            return Err(Error::Unavailable("KMS provider is unhealthy".to_owned()));
        }
        *self.now.write() = (Arc::new(rules), hash);
        self.reloads.count(Some(&text));
        Ok(true)
    }
}

async fn follow(shared: Weak<Shared>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(shared) = shared.upgrade() else { return };
        match shared.reload().await {
            Ok(true) => {
                tracing::info!(path = %shared.path.display(), "reloaded encryption configuration")
            }
            Ok(false) => {}
            Err(error) => {
                shared.reloads.count(None);
                tracing::error!(path = %shared.path.display(), %error, "encryption configuration reload failed, keeping the previous one");
            }
        }
    }
}

async fn read(path: &PathBuf) -> Result<(Vec<u8>, Hash)> {
    let shown = path.display().to_string();
    let text = tokio::fs::read(path).await.map(kube_api_compat::text::to_utf8).map_err(|error| {
        Error::bad_request(format!("error reading encryption provider configuration file {shown:?}: {error}"))
    })?;
    if text.is_empty() {
        let reason = format!("encryption provider configuration file {shown:?} is empty");
        return Err(Error::bad_request(reason));
    }
    let hash = Sha256::digest(&text).into();
    Ok((text, hash))
}

/// Bytes that nobody can guess.
fn random<const N: usize>() -> Result<[u8; N], String> {
    use ring::rand::{SecureRandom, SystemRandom};
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "unable to read sufficient random bytes".to_owned())?;
    Ok(bytes)
}

const TOO_SHORT: &str = "the stored data was shorter than the required size";
