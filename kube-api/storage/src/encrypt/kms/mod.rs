//! The KMS v2 provider: envelope encryption with an external key management service.
//!
//! Each value is encrypted locally with its own data encryption key (DEK), derived from a random seed. The
//! KMS plugin encrypts the seed, which is stored with every value. The plugin thus handles only seeds: it
//! encrypts a new one when its key ID changes, and decrypts an old one when a read misses the seed cache.

mod client;
mod error;
mod object;
mod seed;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::chain::DecryptedValue;
use super::config::KmsConfiguration;
use super::tasks::EncryptionTasks;
use super::validation::kms_timeout;
use client::{KmsClient, StatusResponse};
use object::{EncryptedObject, check_key_id, key_id_hash};
use seed::DekSource;

pub(crate) use error::KmsError;

/// The default of the configuration's `timeout`. Validation rejects a configuration whose own is unusable.
const DEFAULT_CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The intervals between KMS status probes, while the plugin is healthy and while it is not.
const HEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(60);
const UNHEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a DEK seed may be used for writes after the last successful KMS status probe.
const SEED_WRITE_TTL: Duration = Duration::from_secs(180);
/// The maximum number of cached DEK seeds. A full cache is cleared, and refills on demand.
const MAX_SEEDS: usize = 1000;

/// A KMS v2 provider, with its plugin connection and its cache of decrypted seeds.
#[derive(Debug)]
pub(in crate::encrypt) struct KmsProvider {
    name: String,
    prefix: String,
    client: KmsClient,
    write_state: RwLock<Option<ActiveDekSeed>>,
    /// Decrypted DEK seeds, keyed by their encrypted form.
    seeds: Mutex<HashMap<Vec<u8>, Arc<DekSource>>>,
    is_healthy: AtomicBool,
}

/// The DEK seed from which the keys for new values are derived, and its expiry.
#[derive(Debug, Clone)]
struct ActiveDekSeed {
    seed: Arc<DekSource>,
    /// The encrypted seed and key ID, which are stored with each value.
    object: EncryptedObject,
    expires_at: Instant,
}

impl KmsProvider {
    /// Starts the provider and its health probes. The KMS plugin need not be reachable yet.
    pub(in crate::encrypt) async fn start(
        config: &KmsConfiguration,
        tasks: &EncryptionTasks,
    ) -> Result<Arc<Self>, KmsError> {
        if config.api_version == "v1" {
            return Err(KmsError::Version1);
        }

        let name = config.name.clone();
        let timeout = kms_timeout(config).unwrap_or(DEFAULT_CALL_TIMEOUT);
        let provider = Arc::new(Self {
            prefix: format!("k8s:enc:kms:v2:{name}:"),
            client: KmsClient::new(&config.endpoint, timeout)?,
            name,
            write_state: RwLock::default(),
            seeds: Mutex::default(),
            is_healthy: AtomicBool::new(false),
        });
        provider.check_health().await;
        tasks.spawn(probe_loop(Arc::downgrade(&provider)));
        Ok(provider)
    }

    pub(in crate::encrypt) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(in crate::encrypt) fn is_healthy(&self) -> bool {
        self.is_healthy.load(Ordering::Relaxed)
    }

    /// Probes the KMS plugin and updates its health. Returns the delay until the next probe.
    pub(in crate::encrypt) async fn check_health(&self) -> Duration {
        let probed = self.probe().await;
        self.is_healthy.store(probed.is_ok(), Ordering::Relaxed);
        match probed {
            Ok(()) => HEALTHY_PROBE_INTERVAL,
            Err(error) => {
                tracing::warn!(name = self.name, %error, "KMS provider is unhealthy");
                UNHEALTHY_PROBE_INTERVAL
            }
        }
    }

    /// Asks the plugin for its status. Renews the seed for writes, or replaces it if the plugin's key has changed.
    async fn probe(&self) -> Result<(), KmsError> {
        let started = Instant::now();
        let StatusResponse { version, healthz, key_id } =
            self.client.status().await.map_err(KmsError::Status)?;
        if healthz != "ok" {
            return Err(KmsError::Unhealthy(healthz));
        }
        if !matches!(version.as_str(), "v2" | "v2beta1") {
            return Err(KmsError::UnsupportedVersion(version));
        }
        check_key_id(&key_id).map_err(KmsError::StatusKeyId)?;

        let expires_at = started + SEED_WRITE_TTL;
        if let Some(active) = self.write_state.write().as_mut()
            && active.object.key_id == key_id
        {
            active.expires_at = expires_at;
            return Ok(());
        }

        let seed = DekSource::new()?;
        let object = self.client.encrypt(seed.bytes()).await.map_err(KmsError::EncryptSeed)?;
        object.check_source()?;
        // The plugin's key may change between the two calls. The next probe tries again.
        if object.key_id != key_id {
            return Err(KmsError::KeyChanged {
                status_hash: key_id_hash(&key_id),
                encrypt_hash: key_id_hash(&object.key_id),
            });
        }

        let seed = Arc::new(seed);
        self.cache_seed(object.seed_cache_key(), Arc::clone(&seed));
        *self.write_state.write() = Some(ActiveDekSeed { seed, object, expires_at });
        Ok(())
    }

    fn cache_seed(&self, source: Vec<u8>, seed: Arc<DekSource>) {
        let mut seeds = self.seeds.lock();
        if seeds.len() >= MAX_SEEDS {
            seeds.clear();
        }
        seeds.insert(source, seed);
    }

    pub(in crate::encrypt) fn encrypt(&self, data: &[u8], storage_key: &[u8]) -> Result<Vec<u8>, KmsError> {
        let Some(active) = self.write_state.read().clone() else {
            return Err(KmsError::NoSeed { provider: self.name.clone() });
        };
        if Instant::now() > active.expires_at {
            return Err(KmsError::SeedExpired { key_id_hash: key_id_hash(&active.object.key_id) });
        }

        let ciphertext = active.seed.seal(data, storage_key)?;
        Ok(active.object.encode_with_data(ciphertext))
    }

    pub(in crate::encrypt) async fn decrypt(
        &self,
        data: &[u8],
        storage_key: &[u8],
    ) -> Result<DecryptedValue, KmsError> {
        let object = EncryptedObject::decode_and_validate(data)?;
        let seed = self.seed_of(&object).await?;
        let plain = Bytes::from(seed.open(&object.data, storage_key)?);

        let is_current = self.write_state.read().as_ref().is_some_and(|active| {
            active.object.key_id == object.key_id && active.object.source_type == object.source_type
        });
        Ok(DecryptedValue { plain, is_stale: !is_current })
    }

    /// Returns the decrypted seed of a stored value, from the cache or else from the plugin.
    async fn seed_of(&self, object: &EncryptedObject) -> Result<Arc<DekSource>, KmsError> {
        let cache_key = object.seed_cache_key();
        if let Some(seed) = self.seeds.lock().get(&cache_key) {
            return Ok(Arc::clone(seed));
        }

        let secret = self.client.decrypt(object).await.map_err(KmsError::DecryptSeed)?;
        let seed = Arc::new(DekSource::from_decrypted(secret, object.source_type)?);
        self.cache_seed(cache_key, Arc::clone(&seed));
        Ok(seed)
    }
}

/// Probes the plugin until the provider is dropped, as happens when the configuration is reloaded.
async fn probe_loop(provider: Weak<KmsProvider>) {
    let mut delay = UNHEALTHY_PROBE_INTERVAL;
    loop {
        tokio::time::sleep(delay).await;
        let Some(provider) = provider.upgrade() else { return };
        delay = provider.check_health().await;
    }
}
