//! The generic path of every kind over the store: there is one implementation of each verb, and a kind is a row.

pub(crate) mod allocate;
mod apply;
mod assign;
mod charge;
mod commit;
mod create;
mod delete;
mod form;
mod graceful;
mod inherit;
mod lease;
mod list;
mod near;
mod objects;
mod owners;
mod patch;
mod read;
mod readable;
mod shape;
mod stream;
pub(crate) mod subresource;
mod token;
mod update;
mod version;
mod written;

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube_api_kinds::crd;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::error::{Result, Target};
use kube_api_schema::gates::Dropped;
use kube_api_schema::object;
use kube_api_storage::config::Config;
use kube_api_storage::encode::Frames;
use kube_api_storage::encrypt::EncryptedStore;
use kube_api_storage::user::User;
use kube_store::{Revision, Store};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::catalog::Reader;
use crate::policy::admission::{Admission, Chain, Operation, Review};
use crate::registry::allocate::Pool;

pub(crate) use apply::Configuration;
pub(crate) use assign::Assignment;
pub(crate) use form::Form;
pub(crate) use list::Page;
pub(crate) use objects::own_options;
pub(crate) use patch::{PatchType, apply as apply_patch};
pub(crate) use shape::{Proposal, address};
pub(crate) use written::Written;

/// How long a client waits at most until what it wrote is served.
const CRD_TIMEOUT: Duration = Duration::from_secs(5);

/// The write side of a server; it dereferences to the read side.
#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) reader: Arc<Reader>,
    /// The store, if it encrypts.
    pub(crate) encrypted: Option<Arc<EncryptedStore>>,
    pub(crate) pool: Pool,
    pub(crate) admission: Chain,
    dropped: Dropped,
    turns: charge::Turns,
    event_lease: Mutex<Option<(i64, tokio::time::Instant)>>,
    pub(crate) frames: Arc<Frames>,
    /// Up to which revision CRDs are served, or refused.
    pub(crate) defined: watch::Sender<Revision>,
    /// The CRDs whose objects are being deleted, by uid.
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

    /// This write, as admission sees it.
    pub(crate) fn review(&self, operation: Operation, dry_run: bool) -> Review<'_> {
        let Self { kind, namespace, name, subresource, user } = self;
        Review { operation, kind, namespace, name, subresource, user, dry_run }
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
        let reader = Arc::new(Reader::start(store, kinds, config));
        Self {
            pool: Pool::new(&reader.config),
            dropped: Dropped::new(&reader.config.feature_gates),
            turns: charge::Turns::default(),
            event_lease: Mutex::default(),
            frames: Arc::default(),
            defined: watch::Sender::default(),
            cleaning: Mutex::default(),
            _stop: reader.stop.clone().drop_guard(),
            reader,
            encrypted: None,
            admission: Chain::new(admission),
        }
    }

    /// Waits, for a while, until a CRD that was just written is served or refused. Other objects are of no concern.
    pub(crate) async fn settled(&self, kind: &Kind, revision: Revision) {
        if kind.group != crd::GROUP || kind.plural != crd::PLURAL {
            return;
        }
        let mut seen = self.defined.subscribe();
        // The client gets its answer in any case.
        let _served = tokio::time::timeout(CRD_TIMEOUT, seen.wait_for(|settled| *settled >= revision)).await;
    }
}

impl Deref for Registry {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.reader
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
