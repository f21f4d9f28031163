//! Provides the Secrets for a rebuild of the routes, and tracks which ones are in use.
//!
//! The Secrets of access checks are named in annotations, so they are watched before the routes are built. The TLS
//! Secrets in use are known only afterwards, from the lookups that the build made. If those are watched
//! [by name](crate::Config::secrets_by_name), a new certificate therefore takes two rebuilds.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Client;
use kube_ctrl_informer::{Informer, Key};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::annotations::access::auth_secret;
use crate::annotations::canary::is_canary;
use crate::annotations::client_auth::ca_secret;
use crate::config::Config;
use crate::controller::watches::SecretWatches;

/// The Secrets that the routes use. Each rebuild calls [`Self::start_rebuild`], makes its lookups, and then calls
/// [`Self::finish_rebuild`].
pub(super) struct SecretStore<'r> {
    pub(super) watches: SecretWatches,
    /// The informer of all TLS Secrets, or `None` if they are watched by name.
    tls_informer: Option<&'r Informer<Secret>>,
    /// The Secrets that the access checks of the current rebuild need.
    auth_keys: BTreeSet<Key>,
    /// The TLS Secrets that the current rebuild has looked up so far.
    tls_keys: Mutex<BTreeSet<Key>>,
    /// The TLS Secrets that the previous rebuild looked up.
    previous_tls_keys: BTreeSet<Key>,
    has_outdated_watches: bool,
}

impl<'r> SecretStore<'r> {
    pub(super) fn new(config: &Config, tls_informer: &'r Informer<Secret>) -> Self {
        Self {
            watches: SecretWatches::default(),
            tls_informer: if config.secrets_by_name { None } else { Some(tls_informer) },
            auth_keys: BTreeSet::new(),
            tls_keys: Mutex::default(),
            previous_tls_keys: BTreeSet::new(),
            has_outdated_watches: false,
        }
    }

    /// Watches the Secrets that the rebuild is expected to need, and stops watching the others.
    pub(super) async fn start_rebuild(
        &mut self,
        ingresses: &[Arc<Ingress>],
        client: &Client,
        changed: &Arc<Notify>,
    ) {
        self.auth_keys = auth_secrets(ingresses);

        let mut desired = self.auth_keys.clone();
        if self.tls_informer.is_none() {
            desired.extend(self.previous_tls_keys.iter().cloned());
        }
        self.watches.watch(desired, client, changed).await;
    }

    /// Returns a TLS Secret, and records that the rebuild asked for it.
    pub(super) fn tls_secret(&self, key: &Key) -> Option<Arc<Secret>> {
        self.tls_keys.lock().insert(key.clone());
        self.cached_tls_secret(key)
    }

    /// Returns the Secrets in use: those of access checks, and the requested TLS Secrets that exist.
    pub(super) fn finish_rebuild(&mut self) -> BTreeSet<Key> {
        let tls_keys = take(self.tls_keys.get_mut());
        let mut used = take(&mut self.auth_keys);
        used.extend(tls_keys.iter().filter(|key| self.cached_tls_secret(key).is_some()).cloned());

        self.has_outdated_watches = self.tls_informer.is_none() && tls_keys != self.previous_tls_keys;
        self.previous_tls_keys = tls_keys;
        used
    }

    /// Whether the last rebuild looked up other TLS Secrets than those that were watched, so that it may lack some
    /// certificates.
    pub(super) fn has_outdated_watches(&self) -> bool {
        self.has_outdated_watches
    }

    fn cached_tls_secret(&self, key: &Key) -> Option<Arc<Secret>> {
        let secret = match self.tls_informer {
            Some(informer) => informer.get(key),
            None => self.watches.get(key),
        };
        // Unlike the informer, a watch by name does not select by type.
        secret.filter(|secret| secret.type_.as_deref() == Some("kubernetes.io/tls"))
    }
}

/// Returns the Secrets that the access checks need. A canary has no checks of its own.
fn auth_secrets(ingresses: &[Arc<Ingress>]) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for ingress in ingresses.iter().filter(|ingress| !is_canary(ingress)) {
        if let Some(key) = auth_secret(ingress) {
            keys.insert(key);
        }
        if let Some(key) = ca_secret(ingress) {
            keys.insert(key);
        }
    }
    keys
}
