//! Admission control: the checks on a write between authorization and validation.
//!
//! A chain of [`Admission`] plugins: each may mutate the new object, then, once it is complete, each may reject it.
//! Those configured by API objects or manifest files come last: mutating policies and webhooks, then validating policies and webhooks. If
//! one of them mutates the object, all plugins are reinvoked once.
//!
//! In-process plugins see objects without `managedFields`. They see a new object with its UID, its creation time and
//! the name generated from `generateName`, which mutating webhooks and policies do not, as upstream.
//!
//! Unlike upstream, mutating webhooks and policies see the stored UID, creation time and resourceVersion on an update
//! even if the client omitted them. They also see the name label of a Namespace whose name is generated.

mod admin_access;
mod certificate;
mod chain;
mod chain_builder;
mod claim_resize;
mod claim_status;
mod config;
mod context;
mod default_class;
mod expression;
mod external_ips;
mod external_view;
mod limit_range;
mod manifests;
mod matched;
mod matching;
mod metrics;
mod mountable_secrets;
mod namespace;
mod node_restriction;
mod node_taint;
mod optional;
mod pod_certificate;
mod pod_defaults;
mod pod_resize;
pub(crate) mod pod_security;
mod policy;
pub(crate) mod priority;
mod protection;
pub(crate) mod quota;
pub(crate) mod recorder;
mod registration;
mod reinvocation;
mod requester;
pub(crate) mod runtime_class;
mod service_account;
mod signer;
mod source;
mod taint_time;
mod timing;
mod tolerations;
mod topology_labels;
mod volume_phase_time;
mod webhook;

use std::fmt::Debug;

use async_trait::async_trait;
use kube_api_http::user::User;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use serde_json::Value;

pub(crate) use chain::AdmissionChain;
pub(crate) use chain_builder::AdmissionChainBuilder;
pub use config::AdmissionConfig;
pub use context::AdmissionContext;
pub(crate) use external_view::WebhookVisibleMetadata;
pub use kube_api_kinds::lookup::{InProcessWebhook, Lookup};
pub(crate) use kube_api_values::totals;
pub(crate) use metrics::AdmissionMetrics;
pub(crate) use namespace::ensure_not_terminating;
pub(crate) use node_restriction::NodeRestriction;
pub use pod_security::PodSecurityConfig;
pub(crate) use recorder::{AuditAnnotations, PATCH_ANNOTATION_PREFIX, Recorder};

/// The operation of a request under admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Creates an object.
    Create,
    /// Updates or patches an object.
    Update,
    /// Deletes an object.
    Delete,
}

/// Returns the name of an operation as webhook and policy rules spell it.
fn operation_name(operation: Operation) -> matching::OperationName {
    match operation {
        Operation::Create => matching::OperationName::Create,
        Operation::Update => matching::OperationName::Update,
        Operation::Delete => matching::OperationName::Delete,
    }
}

/// The operation of exec, attach and port-forward requests, which are not writes and so have no [`Operation`].
const CONNECT: matching::OperationName = matching::OperationName::Connect;

/// The attributes of a write request under admission.
#[derive(Debug)]
pub struct Review<'a> {
    /// The operation: create, update or delete.
    pub operation: Operation,
    /// The kind of the object.
    pub kind: &'a Kind,
    /// The object's namespace, or empty if it is cluster-scoped.
    pub namespace: &'a str,
    /// The object's name.
    pub name: &'a str,
    /// The subresource being written, or empty for the main resource.
    pub subresource: &'a str,
    /// The user who made the request.
    pub user: &'a User,
    /// Whether the request is a dry run, which persists nothing.
    pub dry_run: bool,
    /// The state that the built-in plugins share during this write. In a test, use its default.
    pub context: &'a AdmissionContext<'a>,
}

impl Review<'_> {
    /// Whether the request is `operation` on this resource itself, not on a subresource.
    pub fn is(&self, operation: Operation, group: &str, plural: &str) -> bool {
        self.operation == operation
            && self.kind.group == group
            && self.kind.plural == plural
            && self.subresource.is_empty()
    }

    /// Whether the request writes the `status` subresource of this resource.
    fn is_status(&self, group: &str, plural: &str) -> bool {
        self.subresource == "status" && self.kind.plural == plural && self.kind.group == group
    }

    /// Builds an `Invalid` error, for plugins whose check is part of validation upstream.
    fn invalid(&self, error: FieldError) -> Error {
        self.invalid_fields(vec![error])
    }

    /// Builds an `Invalid` error with a cause for each of `errors`.
    fn invalid_fields(&self, errors: Vec<FieldError>) -> Error {
        let kind = self.kind.kind.to_string();
        let group = self.kind.group.to_string();
        Error::Invalid { kind, group, name: self.name.to_owned(), errors }
    }

    /// Returns the group, resource and name that identify the object in errors.
    pub fn target(&self) -> Target {
        Target::new(self.kind.group.as_ref(), self.kind.plural.as_ref(), self.name)
    }
}

/// An admission plugin. By default it handles every request and does nothing.
///
/// This plugin records who created each ConfigMap:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use k8s_openapi::api::core::v1::ConfigMap;
/// use kube::{Api, ResourceExt};
/// use kube_api::admission::{Admission, Lookup, Operation, Review};
/// use kube_api::{ApiServer, User, async_trait};
/// use serde_json::{Value, json};
///
/// #[derive(Debug)]
/// struct CreatedBy;
///
/// #[async_trait]
/// impl Admission for CreatedBy {
///     fn handles(&self, review: &Review<'_>) -> bool {
///         review.is(Operation::Create, "", "configmaps")
///     }
///
///     async fn admit(
///         &self,
///         review: &Review<'_>,
///         object: &mut Value,
///         _old: Option<&Value>,
///         _lookup: &dyn Lookup,
///     ) -> kube_api::Result<()> {
///         object["metadata"]["annotations"]["example.com/creator"] = json!(review.user.name);
///         Ok(())
///     }
/// }
///
/// let store = Arc::new(kube_store::MemoryStore::new());
/// let server = ApiServer::builder(store).admission(Arc::new(CreatedBy)).build().await?;
/// let ann = kube::Client::new(server.as_user(User::new("ann", ["system:masters"])), "default");
///
/// let settings: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "settings"}}))?;
/// let created = Api::<ConfigMap>::default_namespaced(ann).create(&Default::default(), &settings).await?;
/// assert_eq!(created.annotations()["example.com/creator"], "ann");
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Admission: Send + Sync + Debug + 'static {
    /// The plugin's name in metrics and for [`crate::Builder::admission_before`]. Defaults to the name of the
    /// implementing type.
    fn name(&self) -> &str {
        let name = std::any::type_name::<Self>();
        let name = name.split('<').next().unwrap_or(name);
        name.rsplit("::").next().unwrap_or(name)
    }

    /// Whether the plugin applies to this request. The other methods are called only if it does.
    fn handles(&self, _review: &Review<'_>) -> bool {
        true
    }

    /// Mutates the new object, or rejects the request before validation.
    ///
    /// # Errors
    /// Returns an error to reject the request, usually [`crate::Error::Forbidden`].
    async fn admit(
        &self,
        _review: &Review<'_>,
        _object: &mut Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        Ok(())
    }

    /// Validates a write. The object is in its final form, or `None` for a delete.
    ///
    /// # Errors
    /// Returns an error to reject the request, usually [`crate::Error::Forbidden`].
    async fn validate(
        &self,
        _review: &Review<'_>,
        _object: Option<&Value>,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        Ok(())
    }

    /// Returns warnings for the client, for a write that all plugins have admitted.
    ///
    /// # Errors
    /// Fails only if the plugin cannot run its check. The write then fails with that error.
    async fn warnings(
        &self,
        _review: &Review<'_>,
        _object: &Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Validates a connection to a running pod (exec, attach, port-forward), described by `options`. The
    /// review's `operation` is meaningless here.
    ///
    /// # Errors
    /// Returns an error to reject the request, usually [`crate::Error::Forbidden`].
    async fn connect(&self, _review: &Review<'_>, _options: &Value, _lookup: &dyn Lookup) -> Result<()> {
        Ok(())
    }
}
