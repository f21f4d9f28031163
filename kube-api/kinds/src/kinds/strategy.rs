//! [`Strategy`]: the defaulting, validation and lifecycle hooks of one kind.

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::{Lifecycle, ScalePaths};
use crate::convert::{Converter, CrdVersions};

/// A kind's own hooks into the generic request path, like upstream's REST strategies. Every method defaults
/// to doing nothing. Objects have already been checked against the schema, and [`super::Kind`] handles their
/// metadata.
///
/// Set a strategy on a [`Kind`](super::Kind), and serve that with `ApiServer::add_kinds`. It replaces the kind's
/// previous one, which for a kind from a CRD is what prunes, defaults and validates by the CRD's schema.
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
///     fn validate(&self, object: &Value) -> Vec<FieldError> {
///         let members = &object["spec"]["members"];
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
    /// Sets the defaults of omitted fields.
    fn default(&self, _object: &mut Value) {}

    /// Prepares an object for creation. The status has already been reset.
    fn prepare_create(&self, _object: &mut Value) {}

    /// Restores the fields that an update may not change. [`super::Kind`] handles the status and the generation.
    fn prepare_update(&self, _new: &mut Value, _old: &Value) {}

    /// Restores the fields that a status update may not change. The spec has already been restored.
    fn prepare_status_update(&self, _new: &mut Value, _old: &Value) {}

    /// Validates an object, apart from its metadata.
    fn validate(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Validates an update from `old` to `new`; called in addition to [`Strategy::validate`].
    ///
    /// An implementation may compare fields literally. If it returns errors, it is called again with both
    /// objects normalized (no empty lists or `null`, canonical quantities), and only the errors that recur
    /// are reported.
    fn validate_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Like [`Strategy::validate`] for an update, but with validation ratcheting: unchanged values may stay
    /// invalid. `None` selects the default, which ignores the errors that `old` has too.
    #[doc(hidden)]
    fn validate_ratcheting(&self, _new: &Value, _old: &Value) -> Option<Vec<FieldError>> {
        None
    }

    /// Validates a status update.
    fn validate_status_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Returns the schema for server-side apply, if the kind's own schema is incomplete; custom resources get
    /// it from [`kube_api_schema::schema::structural`]. Called on every write, so it must be cheap.
    fn merged_as(&self) -> Option<SchemaRef> {
        None
    }

    /// Returns all versions of the kind's CRD, if it has one.
    #[doc(hidden)]
    fn crd_versions(&self) -> Option<&CrdVersions> {
        None
    }

    /// Returns the warnings to send to the client for an object.
    fn warnings(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Returns the warnings for an update of the main resource. By default, these are the new object's.
    fn warnings_on_update(&self, new: &Value, _old: &Value) -> Vec<String> {
        self.warnings(new)
    }

    /// Removes unknown fields that [`super::Kind::schema`] does not cover, and returns their paths. Called on
    /// request bodies, before defaulting.
    fn prune(&self, _object: &mut Value) -> Vec<String> {
        Vec::new()
    }

    /// Returns the options for creating, updating and deleting objects.
    fn lifecycle(&self) -> Lifecycle {
        Lifecycle::default()
    }

    /// Returns an object's default deletion grace period in seconds. `None` deletes it immediately, even if
    /// the request asks for a grace period.
    fn grace(&self, _object: &Value) -> Option<i64> {
        None
    }

    /// Converts an object from this version to the storage version; the caller sets `apiVersion`. Called only
    /// if this is not the storage version.
    fn write_stored(&self, _object: &mut Value) {}

    /// Converts a stored object to this version; the caller sets `apiVersion`.
    fn read_stored(&self, _object: &mut Value) {}

    /// Returns an ID for how stored objects are decoded; 0 if they are served as stored. With any other ID,
    /// [`Strategy::read_stored`] is called for the storage version too, and all objects are decoded again
    /// when the ID changes.
    fn reading(&self) -> u64 {
        0
    }

    /// Returns the external converter between the kind's versions, such as a conversion webhook. If there is
    /// one, [`Strategy::write_stored`] and [`Strategy::read_stored`] are not called, and
    /// [`Strategy::reading`] must not be 0. All versions of a kind must return the same converter.
    fn converter(&self) -> Option<Arc<dyn Converter>> {
        None
    }

    /// Returns the kind's OpenAPI v3 schema as JSON, if [`super::Kind::schema`] is incomplete.
    fn open_api(&self) -> Option<&str> {
        None
    }

    /// Returns the paths of the fields that the `scale` subresource exposes.
    fn scale(&self) -> ScalePaths {
        ScalePaths::default()
    }

    /// Returns the `kind` of lists; `None` means the kind's name followed by `List`.
    fn list_kind(&self) -> Option<&str> {
        None
    }

    /// Returns the warning sent with every response if this API version is deprecated.
    fn deprecation(&self) -> Option<&str> {
        None
    }
}

/// A strategy with no kind-specific behaviour.
#[derive(Debug, Clone, Copy, Default)]
pub struct DefaultStrategy;

impl Strategy for DefaultStrategy {}
