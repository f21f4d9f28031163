//! [`KindRules`]: the behaviour that a kind has from Kubernetes or from its CRD.

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::Lifecycle;
use crate::convert::{Converter, CrdVersions};

/// The behaviour of a built-in kind or of one version of a CRD, like upstream's REST strategies. A caller's
/// [`Strategy`](super::Strategy) runs after it, and cannot replace it. Objects have already been checked against the
/// schema, and [`super::Kind`] handles their metadata.
pub trait KindRules: Send + Sync + Debug {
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

    /// Validates an update from `old` to `new`; called in addition to [`KindRules::validate`].
    ///
    /// An implementation may compare fields literally. If it returns errors, it is called again with both
    /// objects normalized (no empty lists or `null`, canonical quantities), and only the errors that recur
    /// are reported.
    fn validate_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Like [`KindRules::validate`] for an update, but with validation ratcheting: unchanged values may stay
    /// invalid, and `warn` receives any warnings about them. `None` selects the default, which ignores the errors
    /// that `old` has too.
    fn validate_ratcheting(
        &self,
        _new: &Value,
        _old: &Value,
        _warn: &dyn Fn(String),
    ) -> Option<Vec<FieldError>> {
        None
    }

    /// Validates a status update. `warn` receives any warnings about values that stay invalid.
    fn validate_status_update(&self, _new: &Value, _old: &Value, _warn: &dyn Fn(String)) -> Vec<FieldError> {
        Vec::new()
    }

    /// Returns the schema for server-side apply, if the kind's own schema is incomplete; custom resources get
    /// it from [`kube_api_schema::schema::structural`]. Called on every write, so it must be cheap.
    fn merged_as(&self) -> Option<SchemaRef> {
        None
    }

    /// Returns all versions of the kind's CRD, if it has one.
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
    /// [`KindRules::read_stored`] is called for the storage version too, and all objects are decoded again
    /// when the ID changes.
    fn reading(&self) -> u64 {
        0
    }

    /// Returns the external converter between the kind's versions, such as a conversion webhook. If there is
    /// one, [`KindRules::write_stored`] and [`KindRules::read_stored`] are not called, and
    /// [`KindRules::reading`] must not be 0. `custom` is the one that the kind's strategy offers.
    fn converter(&self, _custom: Option<Arc<dyn Converter>>) -> Option<Arc<dyn Converter>> {
        None
    }
}

/// The rules of a kind without any behaviour of its own.
#[derive(Debug, Clone, Copy)]
pub struct NoRules;

impl KindRules for NoRules {}
