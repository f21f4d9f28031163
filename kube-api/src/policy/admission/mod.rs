//! Admission control: the checks on a write between authorization and validation.
//!
//! A chain of [`Admission`] plugins: each may mutate the new object, then, once it is complete, each may reject it.
//! Those configured by API objects come last: mutating policies and webhooks, then validating policies and webhooks. If
//! one of them mutates the object, all plugins are reinvoked once.

mod admin_access;
mod certificate;
mod chain;
mod claim_resize;
mod claim_status;
mod config;
mod counts;
mod default_class;
mod expression;
mod external_ips;
mod limit_range;
mod lineup;
mod matched;
mod matching;
mod mountable;
mod namespace;
mod node_restriction;
mod node_taint;
mod optional;
mod phase;
mod pod_certificate;
mod pod_defaults;
mod pod_resize;
mod pod_security;
mod policy;
mod priority;
mod protection;
pub(crate) mod quota;
mod registration;
mod requester;
mod runtime_class;
mod service_account;
mod shown;
mod signer;
mod taint_time;
mod tolerations;
mod topology_labels;
mod webhook;

use std::fmt::Debug;

use async_trait::async_trait;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use kube_api_storage::user::User;
use serde_json::Value;

pub(crate) use chain::Chain;
pub use config::AdmissionConfig;
pub(crate) use counts::Counts;
pub use kube_api_kinds::lookup::{Lookup, Webhook};
pub use kube_api_kinds::notes::AuditAnnotations;
pub(crate) use kube_api_values::totals;
pub(crate) use lineup::Lineup;
pub(crate) use namespace::stays;
pub(crate) use node_restriction::NodeRestriction;
pub use pod_security::PodSecurityConfig;
pub(crate) use shown::Shown;

/// What a write does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A new object.
    Create,
    /// A changed object.
    Update,
    /// An object that goes.
    Delete,
}

/// What rules of webhooks and policies call a write, or a connection to something that runs.
fn action(operation: Operation) -> matching::Action {
    matching::Action(match operation {
        Operation::Create => "CREATE",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
    })
}
const CONNECT: matching::Action = matching::Action("CONNECT");

/// A write under review.
#[derive(Debug)]
pub struct Review<'a> {
    /// What it does.
    pub operation: Operation,
    /// Of which kind the object is.
    pub kind: &'a Kind,
    /// Where it lies; empty for none.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Which part of it is written; empty for the whole.
    pub subresource: &'a str,
    /// Who writes.
    pub user: &'a User,
    /// Whether nothing is really written.
    pub dry_run: bool,
}

impl Review<'_> {
    /// Whether this writes objects of this resource as a whole.
    pub fn is(&self, operation: Operation, group: &str, plural: &str) -> bool {
        self.operation == operation
            && self.kind.group == group
            && self.kind.plural == plural
            && self.subresource.is_empty()
    }

    /// Whether this writes the status of an object of this resource.
    fn is_status(&self, group: &str, plural: &str) -> bool {
        self.subresource == "status" && self.kind.plural == plural && self.kind.group == group
    }

    /// The refusal of a step that is a part of validation upstream.
    fn invalid(&self, error: FieldError) -> Error {
        let (kind, group) = (self.kind.kind.to_string(), self.kind.group.to_string());
        Error::Invalid { kind, group, name: self.name.to_owned(), errors: vec![error] }
    }

    /// How errors name the object.
    pub fn target(&self) -> Target {
        Target::new(self.kind.group.as_ref(), self.kind.plural.as_ref(), self.name)
    }
}

/// One step. By default it handles every write and does nothing.
#[async_trait]
pub trait Admission: Send + Sync + Debug + 'static {
    /// What metrics and [`crate::Builder::admission_before`] call the step. Default: the name of its type.
    fn name(&self) -> &str {
        let name = std::any::type_name::<Self>();
        let name = name.split('<').next().unwrap_or(name);
        name.rsplit("::").next().unwrap_or(name)
    }

    /// Whether this write concerns the step; the other methods are called only if it does.
    fn handles(&self, _review: &Review<'_>) -> bool {
        true
    }

    /// Changes a new object, or refuses it early.
    ///
    /// # Errors
    /// Usually [`crate::Error::Forbidden`].
    async fn admit(
        &self,
        _review: &Review<'_>,
        _object: &mut Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        Ok(())
    }

    /// Refuses a write; the object is as it will be stored, `None` for a delete.
    ///
    /// # Errors
    /// Usually [`crate::Error::Forbidden`].
    async fn validate(
        &self,
        _review: &Review<'_>,
        _object: Option<&Value>,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        Ok(())
    }

    /// What to tell the author of a write that nobody refuses.
    ///
    /// # Errors
    /// Only what keeps the step from looking; the write fails with it.
    async fn warnings(
        &self,
        _review: &Review<'_>,
        _object: &Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Refuses a connection to a running pod (exec, attach, port-forward), which `options` describe; the review's operation means nothing then.
    ///
    /// # Errors
    /// Usually [`crate::Error::Forbidden`].
    async fn connect(&self, _review: &Review<'_>, _options: &Value, _lookup: &dyn Lookup) -> Result<()> {
        Ok(())
    }
}
