//! [`Strategy`]: a caller's defaulting and validation hooks for one kind.

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::convert::Converter;

/// Your hooks into the writes of one kind. Every method does nothing by default.
///
/// Hooks add to what the kind does already: each runs after the CRD's schema, or the rules of a built-in kind, has had
/// its turn. They run while a request waits, and may run more than once for it, so they must be quick and have no side
/// effects. To validate a Rust type instead of JSON, use [`Kind::with_validation`](super::Kind::with_validation).
///
/// Set a strategy on a [`Kind`](super::Kind), and serve that with `ApiServer::add_kinds`. Each served version of a CRD
/// is a kind of its own, so set it on all of them.
/// ```
/// # mod kube_api { pub use {kube_api_kinds::kinds, kube_api_schema::field}; }
/// # use std::sync::Arc;
/// use kube_api::field::FieldError;
/// use kube_api::kinds::{Kind, Strategy};
/// use serde_json::{Value, json};
///
/// #[derive(Debug)]
/// struct Quorum;
///
/// impl Strategy for Quorum {
///     fn validate(&self, new: &Value, _old: Option<&Value>) -> Vec<FieldError> {
///         let members = &new["spec"]["members"];
///         match members.as_u64() {
///             Some(count) if count % 2 == 1 => Vec::new(),
///             _ => vec![FieldError::invalid("spec.members", members.clone(), "must be odd")],
///         }
///     }
/// }
///
/// # let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
/// # let crd = json!({"metadata": {"name": "databases.example.com"}, "spec": {
/// #     "group": "example.com", "scope": "Cluster", "names": {"kind": "Database", "plural": "databases"},
/// #     "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
/// # }});
/// let mut databases = Kind::from_crd(&crd)?.remove(0);
/// databases.strategy = Arc::new(Quorum);
///
/// let errors = databases.validate(&json!({"metadata": {"name": "orders"}, "spec": {"members": 2}}));
/// assert_eq!(errors[0].to_string(), "spec.members: Invalid value: 2: must be odd");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Strategy: Send + Sync + Debug {
    /// Sets the defaults of omitted fields, on creation and on every update.
    fn default(&self, _object: &mut Value) {}

    /// Prepares an object for creation. The status has already been reset.
    fn prepare_create(&self, _object: &mut Value) {}

    /// Restores the fields that an update may not change. The status has already been restored.
    fn prepare_update(&self, _new: &mut Value, _old: &Value) {}

    /// Restores the fields that a status update may not change. The spec has already been restored.
    fn prepare_status_update(&self, _new: &mut Value, _old: &Value) {}

    /// Validates an object that has passed the schema; any error refuses the write with 422. `old` is the stored
    /// object in an update, including one of `status` or `scale`, and `None` on creation.
    ///
    /// An object that was stored before a rule existed can still be finalized: an update that leaves the spec as it is
    /// may keep the errors that `validate(old, None)` returns.
    fn validate(&self, _new: &Value, _old: Option<&Value>) -> Vec<FieldError> {
        Vec::new()
    }

    /// Returns the warnings for the client that creates an object, or updates it other than by a subresource.
    fn warnings(&self, _new: &Value, _old: Option<&Value>) -> Vec<String> {
        Vec::new()
    }

    /// Returns the converter between the versions of a kind from a CRD. All versions must return the same one. Without
    /// one, versions differ only in their `apiVersion`.
    fn converter(&self) -> Option<Arc<dyn Converter>> {
        None
    }
}

/// The strategy of a kind until the caller sets one.
#[derive(Debug)]
pub(crate) struct NoHooks;

impl Strategy for NoHooks {}
