//! Watches individual Secrets by name. Basic auth Secrets have no dedicated type, so a single watch would
//! cache every Secret in the cluster. Also, a proxy on a worker node may read only the TLS Secrets that it
//! serves.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube_ctrl_informer::{Informer, Key, Source, decode, seed_for};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::users::{AuthSecretFormat, BasicAuthUsers};

/// How long a route rebuild waits for a new watch to sync. Until it has synced, its Secret counts as missing.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// A set of Secret watches, one per Secret name.
#[derive(Default)]
pub(crate) struct SecretWatches(HashMap<Key, SecretWatch>);

/// A version of a Secret and the users parsed from it.
type ParsedBasicAuthSecret = (Arc<Secret>, Arc<BasicAuthUsers>);

struct SecretWatch {
    secret: Arc<Informer<Secret>>,
    parsed: Mutex<HashMap<AuthSecretFormat, ParsedBasicAuthSecret>>,
    _task: AbortOnDropHandle<()>,
}

impl SecretWatches {
    /// Starts watches for the `desired` Secrets and stops all others.
    pub(crate) async fn watch(&mut self, desired: BTreeSet<Key>, client: &Client, changed: &Arc<Notify>) {
        self.0.retain(|key, _| desired.contains(key));
        let mut fresh = Vec::new();
        for key in desired {
            self.0.entry(key).or_insert_with_key(|key| {
                let watch = SecretWatch::start(key, client, changed.clone());
                fresh.push(watch.secret.clone());
                watch
            });
        }
        let listed = futures::future::join_all(fresh.iter().map(|secret| secret.settled()));
        let _ = tokio::time::timeout(SYNC_TIMEOUT, listed).await;
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Arc<Secret>> {
        self.0.get(key)?.secret.get(key)
    }

    /// Returns the Secret's users. They are cached, along with their verified credentials, until the Secret
    /// changes.
    pub(crate) fn users(&self, key: &Key, secret_format: AuthSecretFormat) -> Option<Arc<BasicAuthUsers>> {
        let watch = self.0.get(key)?;
        let (secret, mut parsed) = (watch.secret.get(key)?, watch.parsed.lock());
        parsed.retain(|_, (source, _)| Arc::ptr_eq(source, &secret));
        let make = || (secret.clone(), Arc::new(BasicAuthUsers::from_secret(&secret, secret_format)));
        Some(parsed.entry(secret_format).or_insert_with(make).1.clone())
    }
}

impl SecretWatch {
    fn start(key: &Key, client: &Client, changed: Arc<Notify>) -> Self {
        let path = format!("/api/v1/namespaces/{}/secrets", key.namespace);
        let source = Source::new(client.clone(), path, seed_for(&key.name));
        let source = source.fields(format!("metadata.name={}", key.name));
        let secret = Arc::new(Informer::<Secret>::default());
        secret.on_change(move |_| changed.notify_one());
        let informer = secret.clone();
        let task = tokio::spawn(async move { informer.follow(source, decode::<Secret>).await });
        Self { secret, parsed: Mutex::default(), _task: AbortOnDropHandle::new(task) }
    }
}
