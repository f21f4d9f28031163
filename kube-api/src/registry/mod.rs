//! The generic path of every kind over the store: there is one implementation of each verb, and a kind is a row.

mod abreast;
mod apply;
mod assign;
mod charge;
mod commit;
mod create;
mod delete;
mod form;
mod graceful;
mod inherit;
pub(crate) mod keys;
mod known;
mod lease;
mod list;
mod near;
mod owners;
mod patch;
mod read;
mod shape;
mod stream;
mod token;
mod update;
mod version;
mod written;

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use kube_store::Store;
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::admission::{Admission, Reviews};
use crate::allocate::Pool;
use crate::auth::User;
use crate::cache::Cache;
use crate::catalog::{Catalog, Served};
use crate::config::Config;
use crate::custom;
use crate::encode::Frames;
use crate::encrypt::EncryptedStore;
use crate::error::{Error, Result, Target};
use crate::gates::Dropped;
use crate::kinds::{Kind, Kinds};
use crate::object;

pub(crate) use apply::Configuration;
pub(crate) use assign::Assignment;
pub(crate) use form::Form;
pub(crate) use list::{Page, check_fields};
pub(crate) use patch::{PatchType, apply as apply_patch};
pub(crate) use read::Stored;
pub(crate) use shape::{Proposal, address};
pub(crate) use written::Written;

/// Objects by kind.
#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) store: Arc<dyn Store>,
    /// The same, if it encrypts.
    pub(crate) encrypted: Option<Arc<EncryptedStore>>,
    pub(crate) config: Config,
    pub(crate) pool: Pool,
    pub(crate) admission: Vec<Arc<dyn Admission>>,
    /// Whether writes are held to the quotas of their namespaces.
    pub(crate) has_quotas: bool,
    pub(crate) reviews: Reviews,
    /// What is served, which may change at any time: a call looks once and goes on with what it saw.
    pub(crate) served: Served,
    pub(crate) abreast: abreast::Abreast,
    dropped: Dropped,
    known: known::Known,
    turns: charge::Turns,
    random: Mutex<fastrand::Rng>,
    event_lease: Mutex<Option<(i64, tokio::time::Instant)>>,
    pub(crate) frames: Arc<Frames>,
    /// Ends what runs in the background.
    pub(crate) stop: CancellationToken,
    /// How far definitions of kinds have been followed.
    pub(crate) defined: custom::Progress,
    /// The definitions whose objects are being deleted, by uid.
    pub(crate) cleaning: Mutex<HashSet<String>>,
    _stop: DropGuard,
}

/// The object that a request is about, and on whose behalf.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(crate) kind: Arc<Kind>,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) subresource: String,
    pub(crate) user: User,
}

impl Subject {
    pub(crate) fn new(kind: &Arc<Kind>, namespace: &str, name: &str, user: User) -> Self {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        Self { kind: Arc::clone(kind), namespace, name, subresource: String::new(), user }
    }

    pub(crate) fn target(&self) -> Target {
        Target::new(self.kind.group.as_ref(), self.kind.plural.as_ref(), &self.name)
    }
}

impl Registry {
    /// Starts the watch caches of these kinds.
    pub(crate) fn start(
        store: Arc<dyn Store>,
        kinds: Arc<Kinds>,
        config: Config,
        admission: Vec<Arc<dyn Admission>>,
    ) -> Self {
        let stop = CancellationToken::new();
        Self {
            pool: Pool::new(&config),
            dropped: Dropped::new(&config.feature_gates),
            abreast: abreast::Abreast::new(),
            known: known::Known::default(),
            turns: charge::Turns::default(),
            random: Mutex::new(config.seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed)),
            event_lease: Mutex::default(),
            frames: Arc::default(),
            defined: custom::Progress::default(),
            cleaning: Mutex::default(),
            served: Served::new(kinds, Arc::clone(&store), config.clone(), stop.clone()),
            _stop: stop.clone().drop_guard(),
            stop,
            store,
            encrypted: None,
            config,
            admission,
            has_quotas: true,
            reviews: Reviews::default(),
        }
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

/// An object as it is stored, which may be in another version, with the text of its `managedFields` if they are apart. Where only a
/// converter can tell, see [`Registry::stored_bytes`].
fn stored_bytes(kind: &Kind, object: &Value, owners: &str) -> Result<Bytes> {
    if kind.is_stored() {
        return object::encode_owned(object, owners);
    }
    let mut stored = object.clone();
    kind.to_storage(&mut stored);
    object::encode_owned(&stored, owners)
}
