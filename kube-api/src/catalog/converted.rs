//! The watch caches of versions that only a converter can make.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::convert::Converter;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::Cache;
use kube_api_storage::config::Config;
use kube_api_storage::services::Services;
use kube_store::Store;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Those of one stored resource by version, each begun when somebody first asks for it. They go when any row of the resource changes.
#[derive(Debug)]
pub(super) struct Converted {
    caches: Mutex<HashMap<String, Cache>>,
    services: Arc<Services>,
    config: Config,
    stop: CancellationToken,
}

impl Converted {
    pub(super) fn new(store: &Arc<dyn Store>, config: &Config, stop: CancellationToken) -> Self {
        let services = Arc::new(Services::new(Arc::clone(store), config));
        Self { caches: Mutex::default(), services, config: config.clone(), stop }
    }

    /// The objects of `stored` in the version of `kind`.
    pub(super) fn cache(&self, stored: &Cache, kind: &Kind, converter: Arc<dyn Converter>) -> Result<Cache> {
        let mut caches = self.caches.lock();
        if self.stop.is_cancelled() {
            let message = "the resource was changed meanwhile, please try again";
            return Err(Error::Unavailable(message.to_owned()));
        }
        let begin = || {
            let with = (converter, Arc::clone(&self.services));
            stored.converted(kind, with, &self.config, self.stop.child_token())
        };
        Ok(caches.entry(kind.version.to_string()).or_insert_with(begin).clone())
    }

    /// Ends all watches.
    pub(super) fn cut(&self) {
        self.caches.lock().values().for_each(Cache::cut);
    }

    /// Ends them all. Whoever watches is cut.
    pub(super) fn end(&self) {
        let caches = std::mem::take(&mut *self.caches.lock());
        self.stop.cancel();
        caches.into_values().for_each(|cache| cache.end());
    }
}
