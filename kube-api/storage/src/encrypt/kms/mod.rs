//! Keys that a key management service (KMS) keeps.
//!
//! Values are encrypted here, each with a key of its own that is derived from a random seed; the service encrypts the seed, which is stored
//! with every value. So it is asked about seeds only: for a new one when its own key changes, and for an old one when a value is read whose seed
//! is not known.

mod client;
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

use super::chain::Opened;
use super::check::timeout;
use super::config::Service;
use client::{Client, StatusResponse};
use object::{EncryptedObject, check_key_id, shown};
use seed::Seed;

/// How often a service is asked how it is: while it is well, and otherwise.
const WELL: Duration = Duration::from_secs(60);
const UNWELL: Duration = Duration::from_secs(10);
/// How long a seed may be used for writing after the service was last well.
const USABLE: Duration = Duration::from_secs(180);
/// Seeds that are kept for reading; when there are more, all are forgotten and the wanted ones soon known again.
const MAX_SEEDS: usize = 1000;

/// See the module.
#[derive(Debug)]
pub(in crate::encrypt) struct Kms {
    name: String,
    prefix: String,
    client: Client,
    now: RwLock<Option<Writing>>,
    /// By what the service has made of them.
    seeds: Mutex<HashMap<Vec<u8>, Arc<Seed>>>,
    is_healthy: AtomicBool,
}

/// What new values are encrypted with.
#[derive(Debug, Clone)]
struct Writing {
    seed: Arc<Seed>,
    /// What is stored with each value.
    object: EncryptedObject,
    until: Instant,
}

impl Kms {
    /// Begins to use a service. It need not be there yet.
    pub(in crate::encrypt) async fn start(config: &Service) -> Result<Arc<Self>, String> {
        let name = config.name.clone();
        if config.api_version == "v1" {
            return Err("KMSv1 is deprecated and will only receive security updates going forward. Use KMSv2 instead.".to_owned());
        }
        let timeout = timeout(config).unwrap_or(Duration::from_secs(3));
        let service = Arc::new(Self {
            prefix: format!("k8s:enc:kms:v2:{name}:"),
            client: Client::new(&config.endpoint, timeout)?,
            name,
            now: RwLock::default(),
            seeds: Mutex::default(),
            is_healthy: AtomicBool::new(false),
        });
        service.look().await;
        tokio::spawn(follow(Arc::downgrade(&service)));
        Ok(service)
    }

    pub(in crate::encrypt) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(in crate::encrypt) fn is_healthy(&self) -> bool {
        self.is_healthy.load(Ordering::Relaxed)
    }

    /// Asks the service how it is. Returns when to ask again.
    async fn look(&self) -> Duration {
        let probed = self.probe().await;
        self.is_healthy.store(probed.is_ok(), Ordering::Relaxed);
        match probed {
            Ok(()) => WELL,
            Err(error) => {
                tracing::warn!(name = self.name, error, "KMS provider is unhealthy");
                UNWELL
            }
        }
    }

    async fn probe(&self) -> Result<(), String> {
        let started = Instant::now();
        let StatusResponse { version, healthz, key_id } = self.client.status().await?;
        if healthz != "ok" {
            return Err(format!("got unexpected healthz status: {healthz}"));
        }
        if !matches!(version.as_str(), "v2" | "v2beta1") {
            return Err(format!("expected KMSv2 API version v2, got {version}"));
        }
        check_key_id(&key_id)?;
        let until = started + USABLE;
        if let Some(now) = self.now.write().as_mut().filter(|now| now.object.key_id == key_id) {
            now.until = until;
            return Ok(());
        }
        let seed = Seed::new()?;
        let object = self.client.encrypt(seed.bytes()).await;
        let object = object.map_err(|error| format!("failed to encrypt DEK, error: {error}"))?;
        object.check_source()?;
        if object.key_id != key_id {
            let (told, used) = (shown(&key_id), shown(&object.key_id));
            return Err(format!("failed to rotate DEK, statusKeyIDHash={told:?}, encryptKeyIDHash={used:?}"));
        }
        let seed = Arc::new(seed);
        self.keep(object.source(), Arc::clone(&seed));
        *self.now.write() = Some(Writing { seed, object, until });
        Ok(())
    }

    fn keep(&self, source: Vec<u8>, seed: Arc<Seed>) {
        let mut seeds = self.seeds.lock();
        if seeds.len() >= MAX_SEEDS {
            seeds.clear();
        }
        seeds.insert(source, seed);
    }

    pub(in crate::encrypt) fn seal(&self, data: &[u8], place: &[u8]) -> Result<Vec<u8>, String> {
        let now = self.now.read().clone();
        let Writing { seed, object, until } = now.ok_or_else(|| {
            format!("kmsv2 Provider {} is not healthy, and no key is known to write with", self.name)
        })?;
        if Instant::now() > until {
            return Err(format!("encryptedDEKSource with keyID hash {:?} expired", shown(&object.key_id)));
        }
        Ok(object.with(seed.seal(data, place)?))
    }

    pub(in crate::encrypt) async fn open(&self, data: &[u8], place: &[u8]) -> Result<Opened, String> {
        let object = EncryptedObject::read(data)?;
        let source = object.source();
        let known = self.seeds.lock().get(&source).cloned();
        let seed = match known {
            Some(seed) => seed,
            None => {
                let seed = self.client.decrypt(&object).await;
                let seed = seed.map_err(|error| format!("failed to decrypt DEK, error: {error}"))?;
                let seed = Arc::new(Seed::of(seed, object.source_type)?);
                self.keep(source, Arc::clone(&seed));
                seed
            }
        };
        let plain = Bytes::from(seed.open(&object.data, place)?);
        let now = self.now.read();
        let is_current = |now: &Writing| {
            now.object.key_id == object.key_id && now.object.source_type == object.source_type
        };
        Ok((plain, !now.as_ref().is_some_and(is_current)))
    }
}

async fn follow(service: Weak<Kms>) {
    let mut pause = UNWELL;
    loop {
        tokio::time::sleep(pause).await;
        let Some(service) = service.upgrade() else { return };
        pause = service.look().await;
    }
}
