//! Read-only access to the API server's store, configuration and watch caches.

use std::sync::Arc;

use kube_api_http::config::Config;
use kube_api_http::request::ListOptions;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;
use kube_api_storage::cache;
use kube_api_storage::cache::{ObjectFilter, WatchCache};
use kube_api_storage::keys;
use kube_store::Store;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::background_tasks::BackgroundTasks;
use super::decode_cache::DecodeCache;
use super::{ServedApiCatalog, SharedCatalog};

/// The store, the configuration and the served kinds with their watch caches: all the server state that
/// authentication, authorization and admission may access. Writes go through the registry, which is the layer
/// above them.
#[derive(Debug)]
pub(crate) struct ApiStateReader {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) config: Config,
    /// The catalog of served APIs, which may be replaced at any time. A request takes one snapshot and keeps it.
    pub(crate) shared_catalog: SharedCatalog,
    /// Cancels the background tasks.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: BackgroundTasks,
    pub(super) decode_cache: DecodeCache,
    random: Mutex<fastrand::Rng>,
}

impl ApiStateReader {
    /// Creates a reader and starts the watch caches for `kinds`.
    pub(crate) fn start(store: Arc<dyn Store>, kinds: Arc<Kinds>, config: Config) -> Self {
        let stop = CancellationToken::new();
        Self {
            shared_catalog: SharedCatalog::new(kinds, Arc::clone(&store), config.clone(), stop.clone()),
            tasks: BackgroundTasks::default(),
            decode_cache: DecodeCache::default(),
            random: Mutex::new(config.seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed)),
            stop,
            store,
            config,
        }
    }

    pub(crate) fn has_gate(&self, gate: BehaviorGate) -> bool {
        self.config.feature_gates.is_enabled(gate)
    }

    /// Builds the watch cache filter for a list or watch. An empty namespace or name matches all.
    pub(crate) fn filter(
        &self,
        kind: &Kind,
        namespace: &str,
        name: &str,
        options: &ListOptions,
    ) -> Result<ObjectFilter> {
        validate_field_selector(kind, options)?;
        let cache = self.versioned_cache(kind)?;
        let mut fields = options.fields.clone();
        for requirement in &mut fields.requirements {
            if let Some(field) = kind.fields.iter().find(|field| field.name == requirement.field) {
                requirement.field = cache::cache_field_name(field);
            }
        }
        if !name.is_empty() {
            let name = kube_api_values::selector::FieldRequirement {
                field: "metadata.name".to_owned(),
                equal: true,
                value: name.to_owned(),
            };
            fields.requirements.push(name);
        }
        let prefix = keys::prefix(kind, namespace);
        Ok(ObjectFilter { kind: Arc::clone(cache.kind()), prefix, labels: options.labels.clone(), fields })
    }

    pub(crate) fn level(&self) -> Level {
        self.config.feature_gates.level()
    }

    /// Returns a snapshot of the currently served APIs.
    pub(crate) fn catalog(&self) -> Arc<ServedApiCatalog> {
        self.shared_catalog.current()
    }

    /// Returns the watch cache that serves a kind's objects in the kind's own version.
    pub(crate) fn versioned_cache(&self, kind: &Kind) -> Result<WatchCache> {
        self.catalog().versioned_cache(kind)
    }

    /// Returns the watch cache that holds a kind's objects in their storage version.
    pub(crate) fn cache(&self, kind: &Kind) -> Result<WatchCache> {
        self.catalog().cache(kind).cloned().ok_or(Error::MethodNotAllowed)
    }

    /// Returns the currently served kind for a group, version and plural resource name.
    pub(crate) fn kind(&self, group: &str, version: &str, plural: &str) -> Result<Arc<Kind>> {
        self.catalog().kinds.find(group, version, plural).cloned().ok_or(Error::UnknownResource)
    }

    /// Generates a version 4 UUID.
    pub(crate) fn uid(&self) -> String {
        let bytes = self.random.lock().u128(..).to_be_bytes();
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    /// Generates a five-character `generateName` suffix. The alphabet has no vowels, so that it cannot spell words.
    pub(crate) fn suffix(&self) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        const LENGTH: usize = 5;

        let mut random = self.random.lock();
        let mut suffix = String::with_capacity(LENGTH);
        for _ in 0..LENGTH {
            let index = random.usize(..ALPHABET.len());
            suffix.push(char::from(ALPHABET[index]));
        }
        suffix
    }

    /// Returns a random number below `bound`.
    pub(crate) fn random_below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.random.lock().u64(..bound) }
    }
}

/// Rejects field selectors on fields that the kind does not support.
pub(crate) fn validate_field_selector(kind: &Kind, options: &ListOptions) -> Result<()> {
    // A built-in kind without selectable fields of its own words the error differently, and accepts
    // `metadata.namespace` whatever its scope.
    let has_default_fields = kind.fields.is_empty() && kind.open_api.as_deref().is_none();

    for requirement in &options.fields.requirements {
        let name = requirement.field.as_str();
        if kind.field_pointer(name).is_some() {
            continue;
        }
        if !has_default_fields {
            return Err(Error::bad_request(format!("field label not supported: {name}")));
        }
        if name != "metadata.namespace" {
            return Err(Error::bad_request(format!(
                "{name:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
            )));
        }
    }
    Ok(())
}
