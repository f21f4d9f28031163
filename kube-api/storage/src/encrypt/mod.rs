//! Encryption at rest, configured by an `EncryptionConfiguration` file.

mod aes;
mod chain;
mod config;
mod error;
mod kms;
mod rules;
mod secretbox;
mod store;
mod tasks;
mod validation;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_shared_base::next_poll;
use parking_lot::RwLock;
use ring::rand::{SecureRandom, SystemRandom};
use sha2::{Digest, Sha256};

use crate::reload::ConfigReloadMetrics;
use crate::stock::UpstreamKeyTranslation;
use error::CipherError;
use rules::EncryptionRules;
use tasks::EncryptionTasks;

pub(crate) use chain::ENCRYPTED_PREFIX;
pub(crate) use error::TransformError;
pub use store::EncryptedStore;

/// The default interval for polling the configuration file for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// Encrypts and decrypts with a single key. `aad` is the storage key, as additional authenticated data.
trait Cipher: Send + Sync {
    fn seal(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError>;
    fn open(&self, data: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError>;
}

/// A loaded `EncryptionConfiguration`. Cheap to clone.
///
/// Values are encrypted on their way into the store and decrypted on their way out, transparently to all
/// other code. The format matches upstream's, with the same prefixes and authenticated data (the storage
/// key), so each server can read what the other wrote.
///
/// # Rules
/// - The first provider of a resource encrypts, and all of them decrypt. To rotate to a new key, put it first; to
///   re-encrypt stored objects, write them back unchanged.
/// - Plaintext values stay readable as long as `identity` is among the providers.
/// - A value that cannot be decrypted is an error on every read, lists included, and never counts as absent. With
///   `Config::require_decryptable` a server that lacks a key does not start.
/// - `aesgcm` and `kms` detect a value that was moved to another store key; `aescbc` and `secretbox` do not, and
///   `aescbc` does not detect every modification either.
/// - A KMS plugin is called over its socket (KMS v2 only). While it is unavailable, everything that was read or written
///   before stays readable, and writes continue for three minutes.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use kube_api_storage as kube_api;
/// use kube_api::encrypt::Encryption;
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
pub struct Encryption {
    state: Arc<EncryptionState>,
    /// Set if the store has upstream's layout, whose keys are then the authenticated data.
    upstream_keys: Option<UpstreamKeyTranslation>,
}

#[derive(Debug)]
struct EncryptionState {
    path: PathBuf,
    current: RwLock<ActiveConfig>,
    reloads: Arc<ConfigReloadMetrics>,
    tasks: EncryptionTasks,
}

/// The last valid contents of the configuration file.
#[derive(Debug)]
struct ActiveConfig {
    rules: Arc<EncryptionRules>,
    hash: EncryptionConfigHash,
}

/// A hash of the configuration file, which detects changes without retaining the keys in it.
type EncryptionConfigHash = [u8; 32];

impl Encryption {
    /// Loads an `EncryptionConfiguration` file. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Returns [`Error::BadRequest`] if the file is unreadable or invalid.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        let (text, hash) = read_config_file(&path).await?;
        let tasks = EncryptionTasks::default();
        let rules = EncryptionRules::from_config(&text, &tasks).await.map_err(Error::bad_request)?;
        let reloads = Arc::new(ConfigReloadMetrics::new("encryption", &text));
        let current = RwLock::new(ActiveConfig { rules: Arc::new(rules), hash });
        let state = Arc::new(EncryptionState { path, current, reloads, tasks });
        Ok(Self { state, upstream_keys: None })
    }

    /// Polls the file every minute, and applies changes if they are valid. Must be called within a tokio runtime.
    #[must_use]
    pub fn reloading(self) -> Self {
        self.reloading_every(RELOAD_INTERVAL)
    }

    /// Reloads the file as [`reloading`](Self::reloading) does, at this interval.
    #[must_use]
    pub fn reloading_every(self, interval: Duration) -> Self {
        self.state.tasks.spawn(reload_loop(Arc::downgrade(&self.state), interval));
        self
    }

    /// Returns the same encryption providers, but using upstream's etcd keys instead of this server's own as
    /// additional authenticated data.
    #[must_use]
    #[doc(hidden)]
    pub fn with_keys(self, upstream_keys: Option<UpstreamKeyTranslation>) -> Self {
        Self { upstream_keys, ..self }
    }

    fn rules(&self) -> Arc<EncryptionRules> {
        Arc::clone(&self.state.current.read().rules)
    }

    /// Returns the reload metrics of the configuration file.
    #[doc(hidden)]
    pub fn reloads(&self) -> Arc<ConfigReloadMetrics> {
        Arc::clone(&self.state.reloads)
    }

    /// Resolves when a KMS health probe or the reloading of the file has panicked.
    pub fn failure(&self) -> impl Future<Output = ()> + Send + use<> {
        self.state.tasks.failure()
    }

    /// Returns whether every KMS provider is healthy, or `None` if there are none.
    pub fn health(&self) -> Option<bool> {
        self.rules().health()
    }

    /// Like [`health`](Self::health), but asks the KMS plugins now.
    pub async fn probe_health(&self) -> Option<bool> {
        let rules = self.rules();
        for provider in rules.kms_providers() {
            provider.check_health().await;
        }
        rules.health()
    }
}

impl EncryptionState {
    /// Reloads the configuration file, and returns whether it had changed.
    async fn reload(&self) -> Result<bool> {
        let (text, hash) = read_config_file(&self.path).await?;
        if hash == self.current.read().hash {
            return Ok(false);
        }

        let rules = EncryptionRules::from_config(&text, &self.tasks).await.map_err(Error::bad_request)?;
        // The providers that work stay in use until their replacements do.
        if rules.health() == Some(false) {
            return Err(Error::Unavailable("KMS provider is unhealthy".to_owned()));
        }

        *self.current.write() = ActiveConfig { rules: Arc::new(rules), hash };
        self.reloads.record(Some(&text));
        Ok(true)
    }
}

async fn reload_loop(shared: Weak<EncryptionState>, interval: Duration) {
    loop {
        tokio::time::sleep_until(next_poll(interval)).await;
        let Some(shared) = shared.upgrade() else { return };
        match shared.reload().await {
            Ok(true) => {
                tracing::info!(path = %shared.path.display(), "reloaded encryption configuration")
            }
            Ok(false) => {}
            Err(error) => {
                shared.reloads.record(None);
                tracing::error!(path = %shared.path.display(), %error, "encryption configuration reload failed, keeping the previous one");
            }
        }
    }
}

async fn read_config_file(path: &Path) -> Result<(Vec<u8>, EncryptionConfigHash)> {
    let shown = path.display().to_string();
    let text = crate::reload::read_file(path).await.map_err(|error| {
        Error::bad_request(format!("error reading encryption provider configuration file {shown:?}: {error}"))
    })?;
    if text.is_empty() {
        let reason = format!("encryption provider configuration file {shown:?} is empty");
        return Err(Error::bad_request(reason));
    }
    let hash = Sha256::digest(&text).into();
    Ok((text.into_bytes(), hash))
}

/// Returns cryptographically secure random bytes.
fn random_bytes<const N: usize>() -> Result<[u8; N], CipherError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| CipherError::Random)?;
    Ok(bytes)
}
