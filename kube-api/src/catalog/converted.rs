//! Watch caches for API versions that require a conversion webhook.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_http::config::Config;
use kube_api_kinds::convert::Converter;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::WatchCache;
use kube_api_storage::store_lookup::StoreLookup;
use kube_store::Store;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The converted watch caches of one stored resource, by version. Each starts on first use, and all stop when
/// any version of the resource changes.
#[derive(Debug)]
pub(super) struct ConvertedWatchCaches {
    caches: Mutex<HashMap<String, WatchCache>>,
    services: Arc<StoreLookup>,
    config: Config,
    stop: CancellationToken,
}

impl ConvertedWatchCaches {
    pub(super) fn new(store: &Arc<dyn Store>, config: &Config, stop: CancellationToken) -> Self {
        let services = Arc::new(StoreLookup::new(Arc::clone(store), config));
        Self { caches: Mutex::default(), services, config: config.clone(), stop }
    }

    /// Returns the watch cache that converts the objects of `stored` to the version of `kind`.
    pub(super) fn cache(
        &self,
        stored: &WatchCache,
        kind: &Kind,
        converter: Arc<dyn Converter>,
    ) -> Result<WatchCache> {
        let mut caches = self.caches.lock();
        if self.stop.is_cancelled() {
            let message = "the resource was changed meanwhile, please try again";
            return Err(Error::Unavailable(message.to_owned()));
        }

        let cache = caches.entry(kind.version.to_string()).or_insert_with(|| {
            let services = Arc::clone(&self.services);
            stored.start_converted(kind, converter, services, &self.config, self.stop.child_token())
        });
        Ok(cache.clone())
    }

    /// Terminates all open watches.
    pub(super) fn terminate_watches(&self) {
        for cache in self.caches.lock().values() {
            cache.terminate_watchers();
        }
    }

    /// Stops all the caches and terminates their watches.
    pub(super) fn shut_down(&self) {
        let caches = std::mem::take(&mut *self.caches.lock());
        self.stop.cancel();
        for cache in caches.into_values() {
            cache.stop();
        }
    }
}
