//! The generic registry over the store. Each verb has one implementation, shared by all kinds, which differ
//! only in their `Kind` definition.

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

/// The registry that performs the API server's writes. Dereferences to the `Reader`, which serves reads.
#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) reader: Arc<ApiStateReader>,
    /// The encrypting store, if encryption at rest is enabled.
    pub(crate) encrypted: Option<Arc<EncryptedStore>>,
    pub(crate) pool: ServiceIpPortRanges,
    pub(crate) admission: AdmissionChain,
    disabled_fields: DisabledFieldDropper,
    quota_locks: quota_write::QuotaLocks,
    event_lease: Mutex<Option<(i64, tokio::time::Instant)>>,
    pub(crate) frames: Arc<WatchFrameCache>,
    large_lists: Arc<Turnstile>,
    /// The revision up to which CRDs have been established or rejected.
    pub(crate) crd_revision: watch::Sender<Revision>,
    /// The UIDs of the CRDs whose custom resources are being deleted.
    pub(crate) finalizing_crds: Mutex<HashSet<String>>,
    /// How often each APIService has become unavailable, by its name and the reason.
    pub(crate) apiservice_outages: Mutex<BTreeMap<[String; 2], u64>>,
    /// A handle for work that outlives a request. It is set by [`Registry::into_shared`].
    this: Weak<Self>,
    _stop: DropGuard,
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

    pub(crate) fn target(&self) -> Target {
        Target::new(self.kind.group.as_ref(), self.kind.plural.as_ref(), &self.name)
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
        // The CRD write succeeds even if this wait times out.
        let _served =
            tokio::time::timeout(CRD_TIMEOUT, receiver.wait_for(|settled| *settled >= revision)).await;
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
