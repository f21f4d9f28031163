//! The generic registry over the store. Each verb has one implementation, shared by all kinds, which differ
//! only in their `Kind` definition.
//!
//! # The write path
//! Start reading at [`create`] or [`update`]. Patches, server-side apply and most subresources compute a new
//! object from the stored one, and then continue as updates. Both paths take these steps:
//!
//! 1. [`body_type`] and [`submitted_object`] check the body against the schema and the URL.
//! 2. Defaults are applied, and [`managed_fields`] records which manager owns the changed fields.
//! 3. Mutating admission runs, and the kind validates the result.
//! 4. [`allocate`] gives a Service its ClusterIPs and NodePorts.
//! 5. Validating admission runs.
//! 6. [`commit`] encodes the object, and [`quota_write`] stores it together with its quota usage.
//!
//! No object is locked during these steps. The store's transaction compares the object's revision instead, and an
//! update that has lost a race starts again from the newer object.
//!
//! # The read path
//! [`read`], [`list`] and [`stream`] implement `get`, `list` and `watch`, mostly from the watch cache.
//! [`present`] renders their results in the representation that the client asked for.

pub(crate) mod allocate;
mod apply;
mod binding;
mod body_type;
mod cached;
mod commit;
mod continue_token;
mod create;
mod delete;
mod graceful;
mod inherit;
mod lease;
mod list;
mod managed_fields;
mod namespace_limit;
mod objects;
mod owner_references;
mod patch;
mod present;
mod quota_write;
mod read;
mod readable;
mod stream;
mod submitted_object;
pub(crate) mod subresource;
#[cfg(test)]
mod tests;
mod unsafe_delete;
mod update;
mod version;
mod write_result;

use std::collections::{BTreeMap, HashSet};
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kube_api_http::config::Config;
use kube_api_http::request::AdmissionOptions;
use kube_api_http::user::User;
use kube_api_kinds::crd;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::error::{Result, Target};
use kube_api_schema::gates::DisabledFieldDropper;
use kube_api_schema::object;
use kube_api_storage::encode::WatchFrameCache;
use kube_api_storage::encrypt::EncryptedStore;
use kube_api_storage::keys;
use kube_store::{Revision, Store};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::catalog::ApiStateReader;
use crate::net::turnstile::Turnstile;
use crate::policy::admission::{Admission, AdmissionChain, AdmissionContext, Operation, Recorder, Review};
use crate::registry::allocate::ServiceIpPortRanges;

pub(crate) use apply::ApplyConfiguration;
pub(crate) use binding::PodBinding;
pub(crate) use body_type::ExpectedBodyKind;
pub(crate) use list::ListPage;
pub(crate) use objects::server_write_options;
pub(crate) use patch::{PatchType, apply as apply_patch};
pub(crate) use present::ResponseRenderer;
pub(crate) use submitted_object::{SubmittedObject, ensure_name_matches_url};
pub(crate) use write_result::WriteResult;

/// The maximum time that a CRD write waits for the CRD to be served.
const CRD_TIMEOUT: Duration = Duration::from_secs(5);

/// The `mod_revision` that the store, like etcd, gives to a key that does not exist.
const ABSENT_REVISION: Revision = 0;

/// The registry that performs the API server's writes. Dereferences to the [`ApiStateReader`], which serves reads.
#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) reader: Arc<ApiStateReader>,
    /// The encrypting store, if encryption at rest is enabled.
    pub(crate) encrypted: Option<Arc<EncryptedStore>>,
    /// The ranges from which Services get their ClusterIPs and NodePorts.
    pub(crate) pool: ServiceIpPortRanges,
    pub(crate) admission: AdmissionChain,
    /// Drops the fields of disabled feature gates from written objects.
    disabled_fields: DisabledFieldDropper,
    quota_locks: quota_write::QuotaLocks,
    event_lease: Mutex<Option<lease::EventLease>>,
    /// Recently encoded watch events, which all watchers share.
    pub(crate) frames: Arc<WatchFrameCache>,
    /// Makes lists of many objects take turns.
    large_lists: Arc<Turnstile>,
    /// The revision up to which CRDs have been established or rejected.
    pub(crate) crd_revision: watch::Sender<Revision>,
    /// The UIDs of the CRDs whose custom resources are being deleted.
    pub(crate) finalizing_crds: Mutex<HashSet<String>>,
    /// The number of times that each APIService has become unavailable, for each reason.
    pub(crate) apiservice_outages: Mutex<BTreeMap<ApiServiceOutage, u64>>,
    /// A handle for work that outlives a request. It is set by [`Registry::into_shared`].
    this: Weak<Self>,
    /// Stops the background tasks when the registry is dropped.
    _stop: DropGuard,
}

/// The labels of one series in the metric of APIService outages.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ApiServiceOutage {
    /// The name of the APIService.
    pub(crate) name: String,
    /// The reason in its `Available` condition.
    pub(crate) reason: String,
}

/// The object that a request addresses, and the requesting user.
#[derive(Debug, Clone)]
pub(crate) struct ResourceRequestContext {
    pub(crate) kind: Arc<Kind>,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) subresource: String,
    pub(crate) user: User,
    /// Collects the warnings and audit annotations for the response.
    pub(crate) recorder: Recorder,
}

impl ResourceRequestContext {
    /// Addresses a main resource. Warnings and audit annotations are discarded, as the server's own writes need,
    /// unless the caller sets the recorder of a client's request.
    pub(crate) fn new(kind: &Arc<Kind>, namespace: &str, name: &str, user: User) -> Self {
        Self {
            kind: Arc::clone(kind),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: String::new(),
            user,
            recorder: Recorder::default(),
        }
    }

    /// Creates the admission context for one attempt of a write to this URL.
    fn admission_context<'a>(&self, options: &'a AdmissionOptions) -> AdmissionContext<'a> {
        let mut context = AdmissionContext::new(self.recorder.clone(), Some(options));
        context.has_name_in_url = !self.name.is_empty();
        context
    }

    /// Returns the admission attributes of this write.
    pub(crate) fn review<'a>(
        &'a self,
        operation: Operation,
        dry_run: bool,
        context: &'a AdmissionContext<'a>,
    ) -> Review<'a> {
        let Self { kind, namespace, name, subresource, user, .. } = self;
        Review { operation, kind, namespace, name, subresource, user, dry_run, context }
    }

    /// Returns the object as an error names it.
    pub(crate) fn target(&self) -> Target {
        Target::new(self.kind.group.as_ref(), self.kind.plural.as_ref(), &self.name)
    }

    /// Returns the object's key in the store.
    fn key(&self) -> Bytes {
        keys::key(&self.kind, &self.namespace, &self.name)
    }
}

impl Registry {
    /// Creates the registry and starts the watch caches for `kinds`.
    pub(crate) fn start(
        store: Arc<dyn Store>,
        kinds: Arc<Kinds>,
        config: Config,
        admission: Vec<Arc<dyn Admission>>,
    ) -> Self {
        let reader = Arc::new(ApiStateReader::start(store, kinds, config));
        Self {
            pool: ServiceIpPortRanges::new(&reader.config),
            disabled_fields: DisabledFieldDropper::new(&reader.config.feature_gates),
            quota_locks: quota_write::QuotaLocks::default(),
            event_lease: Mutex::default(),
            frames: Arc::default(),
            large_lists: Arc::new(Turnstile::new(1)),
            crd_revision: watch::Sender::default(),
            finalizing_crds: Mutex::default(),
            apiservice_outages: Mutex::default(),
            this: Weak::new(),
            _stop: reader.stop.clone().drop_guard(),
            reader,
            encrypted: None,
            admission: AdmissionChain::new(admission),
        }
    }

    pub(crate) fn into_shared(self) -> Arc<Self> {
        Arc::new_cyclic(|this| Self { this: Weak::clone(this), ..self })
    }

    /// Waits, with a timeout, until a just-written CRD is established or rejected. Returns immediately for
    /// other kinds.
    pub(crate) async fn wait_for_crd(&self, kind: &Kind, revision: Revision) {
        if kind.group != crd::GROUP || kind.plural != crd::PLURAL {
            return;
        }

        let mut receiver = self.crd_revision.subscribe();
        let settled = receiver.wait_for(|settled| *settled >= revision);
        if tokio::time::timeout(CRD_TIMEOUT, settled).await.is_err() {
            // The write has succeeded, so the client still gets its response.
            tracing::debug!(revision, "gave up waiting for a CRD to be established");
        }
    }
}

impl Deref for Registry {
    type Target = ApiStateReader;

    fn deref(&self) -> &ApiStateReader {
        &self.reader
    }
}

/// Encodes an object in its storage version, with `managedFields` if they are passed separately. For kinds
/// that need a converter, use [`Registry::stored_bytes`].
fn stored_bytes(kind: &Kind, object: &Value, managed_fields: &str) -> Result<Bytes> {
    if kind.is_storage_version() {
        return object::encode_with_managed_fields(object, managed_fields);
    }
    let mut stored = object.clone();
    kind.to_storage(&mut stored);
    object::encode_with_managed_fields(&stored, managed_fields)
}
