//! The read side of a server.

use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache;
use kube_api_storage::cache::{Cache, Filter};
use kube_api_storage::config::Config;
use kube_api_storage::keys;
use kube_api_storage::request::ListOptions;
use kube_store::Store;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::known::Known;
use super::{Catalog, Served};

/// The store, the settings and the served kinds with their watch caches: all that policy may see of a server. Writes go through the
/// registry, which is above policy.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) config: Config,
    /// What is served, which may change at any time: a call looks once and goes on with what it saw.
    pub(crate) served: Served,
    /// Ends background tasks.
    pub(crate) stop: CancellationToken,
    pub(super) known: Known,
    random: Mutex<fastrand::Rng>,
}

impl Reader {
    /// Starts the watch caches of these kinds.
    pub(crate) fn start(store: Arc<dyn Store>, kinds: Arc<Kinds>, config: Config) -> Self {
        let stop = CancellationToken::new();
        Self {
            served: Served::new(kinds, Arc::clone(&store), config.clone(), stop.clone()),
            known: Known::default(),
            random: Mutex::new(config.seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed)),
            stop,
            store,
            config,
        }
    }

    /// What selects objects in a watch cache; an empty namespace or name selects all.
    pub(crate) fn filter(
        &self,
        kind: &Kind,
        namespace: &str,
        name: &str,
        options: &ListOptions,
    ) -> Result<Filter> {
        check_fields(kind, options)?;
        let cache = self.shown(kind)?;
        let mut fields = options.fields.clone();
        for requirement in &mut fields.requirements {
            if let Some(field) = kind.fields.iter().find(|field| field.name == requirement.field) {
                requirement.field = cache::index(field);
            }
        }
        if !name.is_empty() {
            let name = kube_api_schema::selector::FieldRequirement {
                field: "metadata.name".to_owned(),
                equal: true,
                value: name.to_owned(),
            };
            fields.requirements.push(name);
        }
        let prefix = keys::prefix(kind, namespace);
        Ok(Filter { kind: Arc::clone(cache.kind()), prefix, labels: options.labels.clone(), fields })
    }

    pub(crate) fn level(&self) -> Level {
        self.config.feature_gates.level()
    }

    /// What is served now.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.served.now()
    }

    /// The watch cache that shows a kind's objects in its version.
    pub(crate) fn shown(&self, kind: &Kind) -> Result<Cache> {
        self.catalog().shown(kind)
    }

    /// The watch cache that a kind's objects are in as they are stored.
    pub(crate) fn cache(&self, kind: &Kind) -> Result<Cache> {
        self.catalog().cache(kind).cloned().ok_or(Error::MethodNotAllowed)
    }

    /// The kind of this name that is served now.
    pub(crate) fn kind(&self, group: &str, version: &str, plural: &str) -> Result<Arc<Kind>> {
        self.catalog().kinds.find(group, version, plural).cloned().ok_or(Error::UnknownResource)
    }

    /// A version 4 UUID.
    pub(crate) fn uid(&self) -> String {
        let bytes = self.random.lock().u128(..).to_be_bytes();
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    /// Five letters that form no words.
    pub(crate) fn suffix(&self) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        let mut random = self.random.lock();
        (0..5).filter_map(|_| ALPHABET.get(random.usize(..ALPHABET.len())).map(|b| char::from(*b))).collect()
    }

    /// A random number below `bound`.
    pub(crate) fn random_below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.random.lock().u64(..bound) }
    }
}

/// Refuses to select by fields that the kind does not offer.
pub(crate) fn check_fields(kind: &Kind, options: &ListOptions) -> Result<()> {
    let unknown = |name: &&str| kind.field_pointer(name).is_none();
    match options.fields.requirements.iter().map(|requirement| requirement.field.as_str()).find(unknown) {
        Some(name) if kind.fields.is_empty() && kind.strategy.open_api().is_none() => {
            Err(Error::bad_request(format!(
                "{name:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
            )))
        }
        Some(name) => Err(Error::bad_request(format!("field label not supported: {name}"))),
        None => Ok(()),
    }
}
